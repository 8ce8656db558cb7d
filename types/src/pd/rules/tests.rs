//! Tests the syntax and meaning of constraints.
use super::*;

#[test]
fn constraints_round_trip_and_match_labels() {
    let labels = [("zone".to_owned(), "a".to_owned())];
    let cases = [
        ("zone=a", true),
        ("zone=b|a", true),
        ("zone=b", false),
        ("zone!=a|b", false),
        ("rack!=1", true),
        ("zone", true),
        ("!zone", false),
        ("!rack", true),
    ];
    for (text, holds) in cases {
        let constraint: Constraint = text.parse().unwrap();
        assert_eq!(constraint.to_string(), text);
        assert_eq!(Constraint::all_hold(&[constraint], &labels), holds, "{text}");
    }
}

#[test]
fn malformed_constraints_and_names_are_rejected() {
    for text in ["", "!", "=a", "zone=", "zone==a", "zone=a|", "!zone=a", "zone = a", "a=b,c=d"] {
        assert!(text.parse::<Constraint>().is_err(), "{text}");
    }
    for text in ["", "a", "a/", "/b", "a/b/c", "a b/c"] {
        assert!(text.parse::<RuleName>().is_err(), "{text}");
    }
}
