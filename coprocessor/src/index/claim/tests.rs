//! Tests which values claim the same row.
use super::*;
use troupe_types::pd::indexes::{IndexDefinition, IndexState, is_claim};

fn index() -> Index {
    let fields = vec![vec!["a".to_owned()], vec!["b".to_owned(), "c".to_owned()]];
    let definition = IndexDefinition { name: "i".to_owned(), prefix: Key::new(), fields };
    Index { id: 12, definition: definition.into_unique(), state: IndexState::WriteOnly }
}

fn document(a: &str, c: &str) -> Vec<u8> {
    format!(r#"{{"a":{a},"b":{{"c":{c}}}}}"#).into_bytes()
}

#[test]
fn only_equal_values_share_a_claim() {
    let long = |end| format!(r#""{}{end}""#, "x".repeat(5000));
    let (first, second) = (long(1), long(2));
    let groups = [
        vec![("100", "0"), ("1e2", "-0"), ("100.00", "0.0")],
        vec![("10", "0")],
        vec![(r#""100""#, "0")],
        vec![("12345678901234567890", "true")],
        vec![("12345678901234567891", "true")],
        vec![(r#""ab""#, r#""c""#), (r#""\u0061b""#, r#""c""#)],
        vec![(r#""a""#, r#""bc""#)],
        vec![("[1,2]", "false"), ("[ 1, 2 ]", "false")],
        vec![(r#""a\ud800""#, "1e999")],
        vec![(r#""a\ud801""#, "1e999")],
        vec![(&first[..], "1")],
        vec![(&second[..], "1")],
    ];
    let key = |(a, c): (&str, &str)| claim_key(&index(), &document(a, c)).unwrap();
    for (i, group) in groups.iter().enumerate() {
        for (j, other) in groups.iter().enumerate() {
            assert!(group.iter().all(|it| (key(*it) == key(other[0])) == (i == j)), "{i} {j}");
        }
    }
}

#[test]
fn the_rest_of_a_document_does_not_hide_its_value() {
    let plain = claim_key(&index(), &document("1", "2")).unwrap();
    for other in [
        r#"{"a":1,"\ud800":0,"b":{"c":2}}"#,
        r#"{"a":1,"b":{"\udc00":0,"c":2}}"#,
        r#" { "a": 0, "\u0061": 1, "b": { "c": 2 } } "#,
    ] {
        assert_eq!(claim_key(&index(), other.as_bytes()).as_ref(), Some(&plain), "{other}");
    }
}

#[test]
fn a_document_that_lacks_a_value_claims_nothing() {
    let others = [&br#"{"a":1}"#[..], br#"{"a":1,"b":2}"#, b"7", b"text", b"\xff", b""];
    for document in others.into_iter().chain([&document("null", "1")[..]]) {
        assert_eq!(claim_key(&index(), document), None);
    }
}

#[test]
fn claims_lie_just_before_the_entries() {
    let (index, document) = (index(), document("1", "2"));
    let claim = claim_key(&index, &document).unwrap();
    assert!(is_claim(&claim) && index.claims().contains(&claim));
    assert!(!is_claim(&crate::index::entry_key(&index, b"a.b", &document)));
    assert_eq!(index.claims().end, index.entries().start);
}

#[test]
fn a_long_value_is_shortened_for_messages() {
    let shown = claimed_value(&index(), &document(&format!(r#""{}""#, "é".repeat(300)), "1.0"));
    assert_eq!(shown, format!(r#""{}…, 1.0"#, "é".repeat(255)));
}
