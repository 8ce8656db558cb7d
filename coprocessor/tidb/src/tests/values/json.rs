//! JSON's functions, paths, order and text.
use super::*;
use crate::types::Json;

const DOCUMENT: &str = r#"{"a": [1, {"b": 2}], "c d": 3}"#;

#[test]
fn a_path_that_could_match_several_values_gives_an_array() {
    for (path, expected) in [
        (" $ .a[ last ].b ", "2"),
        (r#"$."c\u0020d"[0]"#, "3"),
        ("$.a[last - 2]", "NULL"),
        ("$.a[0 to last-1]", "[1]"),
        ("$**.b", "[2]"),
        ("$[*]", "NULL"),
    ] {
        check("JsonExtractSig", code::JSON, [json(DOCUMENT), text(path)], expected);
    }
    check("JsonExtractSig", code::JSON, [json(DOCUMENT), text("$.x"), text("$.a[0]")], "[1]");
    check("JsonLengthSig", code::BIGINT, [json(DOCUMENT)], "2");
    check("JsonLengthSig", code::BIGINT, [json(DOCUMENT), text("$.a[0]")], "1");
    check("JsonLengthSig", code::BIGINT, [json(DOCUMENT), text("$.*")], "error 3149");
}

#[test]
fn an_invalid_path_is_reported_with_a_position() {
    for (path, position) in
        [("a", 1), ("$.1a.b", 4), ("$[-1]", 2), ("$[3 to 2]", 8), ("$**", 3), ("$.\"é", 4)]
    {
        let error =
            evaluate(call("JsonExtractSig", code::JSON, [json("1"), text(path)])).unwrap_err();
        assert!(error.to_string().ends_with(&format!("position {position}.")), "{path}: {error}");
    }
}

#[test]
fn edits_differ_in_what_they_do_to_present_and_missing_values() {
    let same = r#"{"b": [1]}"#;
    for (name, path, expected) in [
        ("JsonSetSig", "$", "9"),
        ("JsonSetSig", "$.a", r#"{"a": 9, "b": [1]}"#),
        ("JsonSetSig", "$.a.b", same),
        ("JsonSetSig", "$[1]", r#"[{"b": [1]}, 9]"#),
        ("JsonSetSig", "$.b[*]", "error 3149"),
        ("JsonInsertSig", "$.b[0]", same),
        ("JsonInsertSig", "$.b[7]", r#"{"b": [1, 9]}"#),
        ("JsonReplaceSig", "$[0].b[last]", r#"{"b": [9]}"#),
        ("JsonReplaceSig", "$.a", same),
        ("JsonArrayAppendSig", "$.b[0]", r#"{"b": [[1, 9]]}"#),
        ("JsonArrayAppendSig", "$.a", same),
    ] {
        check(name, code::JSON, [json(same), text(path), json("9")], expected);
    }
    check("JsonSetSig", code::JSON, [json("[]"), text("$[0]"), null(code::JSON)], "[null]");
    check("JsonSetSig", code::JSON, [json("[]"), null(code::VARCHAR), json("9")], "NULL");
    check("JsonRemoveSig", code::JSON, [json("[1, 2, 3]"), text("$[0]"), text("$[1]")], "[2]");
    check("JsonRemoveSig", code::JSON, [json(same), text("$[0]")], same);
    check("JsonRemoveSig", code::JSON, [json(same), text("$")], "error 3153");
}

#[test]
fn a_new_document_must_fit_the_binary_form() {
    let members = [text("k"), json("1"), text("a"), null(code::JSON), text("k"), json("2")];
    check("JsonObjectSig", code::JSON, members, r#"{"a": null, "k": 2}"#);
    check("JsonObjectSig", code::JSON, [null(code::VARCHAR), json("1")], "error 3158");
    check("JsonObjectSig", code::JSON, [text(&"k".repeat(1 << 16)), json("1")], "error 8129");
    check("JsonArraySig", code::JSON, [], "[]");
    let nested = |levels| "[".repeat(levels) + &"]".repeat(levels);
    check("JsonArraySig", code::JSON, [json(&nested(100))], &nested(101));
    check("JsonArraySig", code::JSON, [json(&nested(101))], "error 3157");
    check("JsonSetSig", code::JSON, [json("[]"), text("$[0]"), json(&nested(101))], "error 3157");
    assert!(matches!(Json::parse(nested(500).as_bytes()), Err(Error::Sql(3157, _))));
    check("JsonValidStringSig", code::BIGINT, [text(&nested(500))], "1");
    check("JsonValidStringSig", code::BIGINT, [text("[1,]")], "0");
}

#[test]
fn a_merge_keeps_values_and_a_patch_replaces_them() {
    let (a, b) = (r#"{"x": 1, "y": [2]}"#, r#"{"x": null, "y": {"z": null}}"#);
    let merged = r#"[0, {"x": [1, null], "y": [2, {"z": null}]}], warning 1681"#;
    check("JsonMergeSig", code::JSON, ["0", a, b].map(json), merged);
    check("JsonMergePatchSig", code::JSON, [a, b].map(json), r#"{"y": {}}"#);
    check("JsonMergePatchSig", code::JSON, [null(code::JSON), json(a)], "NULL");
    check("JsonMergePatchSig", code::JSON, [null(code::JSON), json("5"), json(a)], a);
}

#[test]
fn containment_looks_into_items_but_membership_does_not() {
    let whole = r#"[1, [2], {"a": 3, "b": 4}]"#;
    for (part, is_contained, is_member) in [
        ("1.0", "1", "1"),
        ("[2, 1]", "1", "0"),
        (r#"{"a": 3}"#, "1", "0"),
        (r#"{"b": 4.0, "a": 3}"#, "1", "1"),
        ("[1, 3]", "0", "0"),
    ] {
        check("JsonContainsSig", code::BIGINT, [whole, part].map(json), is_contained);
        check("JsonMemberOfSig", code::BIGINT, [part, whole].map(json), is_member);
    }
    check("JsonContainsSig", code::BIGINT, [json(whole), json("1"), text("$[3]")], "NULL");
}

#[test]
fn values_sort_and_print_as_in_tidb() {
    let texts = [
        "null",
        "-1.5",
        "1e-16",
        "0.00000001",
        "2.0",
        "117.63514211737457",
        "1e15",
        "9007199254740992",
        "9007199254740993",
        r#""\u2028""#,
        r#"{"a": 2}"#,
        r#"{"a": 256}"#,
        r#"{"a": "long"}"#,
        r#"{"b": 0}"#,
        r#"{"a": 0, "b": 0}"#,
        "[1]",
        "[1, 0]",
        "[2]",
        "false",
        "true",
    ];
    let values = texts.map(|it| Json::parse(it.as_bytes()).unwrap());
    assert_eq!(values.each_ref().map(Json::to_string), texts);
    assert!(values.is_sorted_by(|a, b| a.compare(b).is_lt() && b.compare(a).is_gt()));
    let keys = values.map(|it| {
        let mut key = Vec::new();
        it.append_key(&mut key);
        key
    });
    assert!(keys.is_sorted_by(|a, b| a < b));
}
