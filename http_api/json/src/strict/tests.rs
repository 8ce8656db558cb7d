//! Queries are decoded like HTML forms, and unknown names are rejected.
use super::{Query, from_json, from_json_within, not_one_of, unknown};
use crate::query::QueryBody;
use crate::request::{KeysBody, ScanBody};
use troupe_types::Code;

#[test]
fn a_query_is_decoded() {
    let query = Query::parse("a=1+2&b=%2B&&c", &["a", "b", "c", "d"]).unwrap();
    assert_eq!(
        (query.get("a"), query.get("b"), query.get("c")),
        (Some("1 2"), Some("+"), Some(""))
    );
    assert_eq!(query.get("d"), None);
    assert!(query.switch("c").unwrap() && !query.switch("d").unwrap());
    assert_eq!(query.number("d", 1, 2).unwrap(), None);
    assert_eq!(query.number("b", 1, 2).unwrap_err().code, Code::BadParameter);
}

#[test]
fn an_unknown_field_suggests_the_closest_name() {
    let problem = from_json::<ScanBody>(b"{\"revers\":true}").unwrap_err();
    assert_eq!(problem.code, Code::UnknownField);
    assert_eq!(problem.detail, "unknown field `revers`; did you mean `reverse`?");
    let far = unknown("field", "zzz", &["keys"]);
    assert_eq!(far.detail, "unknown field `zzz`; expected one of: keys");
}

/// Regression: the rest of such a name was taken for the known names, compared, and echoed in full.
#[test]
fn an_unknown_field_cannot_supply_its_own_suggestions() {
    let body = format!("{{\"q`, expected `{}\":1}}", "z".repeat(10_000));
    let problem = from_json::<KeysBody>(body.as_bytes()).unwrap_err();
    assert!(problem.detail.len() < 500, "{} bytes", problem.detail.len());
    assert!(problem.detail.contains("keys"), "{}", problem.detail);
}

/// Issue 11: 24 MiB of array elements used 2.3 GB of memory before any limit was checked.
#[test]
fn elements_are_counted_while_they_are_decoded() {
    let within = |body: &str| from_json_within::<KeysBody>(body.as_bytes(), 2);
    assert_eq!(within(r#"{"keys":["a","b"]}"#).unwrap().0.keys.len(), 2);
    // Decoding stops at the third element, so the invalid JSON after it is never reached.
    let problem = within(r#"{"keys":["a","b","c",}"#).unwrap_err();
    assert_eq!(problem.code, Code::TooLarge);
    assert_eq!(problem.detail, "the body has more than 2 array elements");
}

/// Regression: 24 MiB of nested objects used 1.3 GB of memory.
#[test]
fn fields_are_counted_while_they_are_decoded() {
    let unfinished = format!(r#"{{"select":{}"#, r#"{"":"#.repeat(20));
    let problem = from_json_within::<QueryBody>(unfinished.as_bytes(), 2).err().unwrap();
    assert_eq!(problem.detail, "the body has more than 16 fields");
}

/// Regression: a path of 60 KB took 60 ms, and needed no credentials.
#[test]
fn long_input_is_not_compared_with_known_names() {
    let (known, text) = ("a".repeat(200), "a".repeat(201));
    assert!(!not_one_of("code", &text, &[&known]).detail.contains("did you mean"));
}
