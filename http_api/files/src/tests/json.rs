//! Rows, documents and dumps.
use super::*;

#[test]
fn a_row_on_one_line_is_passed_on_unchanged() {
    let lines = [
        "{ \"value\" : {\"json\": [1,\r2.0 ]}, \"k\\u0065y\": \"a\\\\\" }",
        r#"{"key":"}]\"{","value":"flags","ttl":"1s"}"#,
        r#"{"done":true,"rows":2,"checksum":"00"}"#,
    ];
    let read =
        read(format!("\n {}\r\n\x0c\n{}\n{}", lines[0], lines[1], lines[2]), Options::default());
    assert_eq!((read.rows, read.error), (lines.map(String::from).to_vec(), None));
    assert_eq!((read.lines, read.format), (vec![2, 5, 6], Format::Rows));
}

#[test]
fn indented_and_joined_files_are_read() {
    let file =
        "[{\n  \"key\": \"a b\",\n  \"value\": \"1\"\n}]\n\u{feff}{\"key\":\"c\",\n\"value\":\"\"}";
    let expected = [r#"{"key":"a b","value":"1"}"#, r#"{"key":"c","value":""}"#];
    assert_eq!(rows(file, Options::default()), expected);
    assert_eq!(rows("", Options::default()), [""; 0]);
    assert_eq!(rows("[]", Options::default()), [""; 0]);
}

#[test]
fn documents_keep_their_digits_and_their_order() {
    let json = r#"{"z":1.10,"id":12345678901234567890,"user":{"id":"007"}}"#;
    for (key, expected) in
        [("id", "12345678901234567890"), ("user.id", "007"), ("z, user.id,@row", "1.10/007/1")]
    {
        assert_eq!(rows(json, by(key)), [document(expected, json)]);
    }
}

#[test]
fn a_bad_document_is_reported_with_its_line() {
    let cases: [(&str, &[&str]); 13] = [
        ("// people\n\n{\"id\":1}", &["line 1:", "comments"]),
        ("{\"id\":1}\n{\"ID\":2}", &["line 2:", "no field `id`", "`ID`"]),
        ("{\"id\":null}", &["line 1:", "`null`", "--key"]),
        ("{\"id\":\"\"}", &["line 1:", "--key"]),
        ("[1]", &["not an object", "@row"]),
        (
            "{\"id\":1}\r{\"id\":2}\r\n{\"id\":\"1\"}",
            &["line 3:", "on line 1", "--duplicates last"],
        ),
        ("[{\"id\":1},\n]", &["line 2: trailing comma"]),
        ("[{\"id\":1}\n{\"id\":2}]", &["line 2:", "comma"]),
        ("[{\"id\":1},", &["truncated"]),
        ("{\"id\":\"1\r\n{\"id\":2}", &["line 1:", "in the middle of a row"]),
        ("[\n{\n\"id\":1,\n\"n\":-Infinity}]", &["line 4:", "Infinity"]),
        ("{'id':1}", &["double quotes"]),
        ("{\"id\":1}\n// end", &["line 2:", "comments"]),
    ];
    for (file, parts) in cases {
        fails(file, by("id"), parts);
    }
}

#[test]
fn dumps_say_what_they_lose() {
    let etcd = "{\n \"count\": 9 ,\"header\": {}, \"kvs\": [{\"key\":\"YQ==\",\"lease\":7}],\n\"more\": true }";
    let read_etcd = read(etcd, Options::default());
    assert_eq!(read_etcd.rows, [r#"{"key":{"b64":"YQ=="},"value":{"b64":""}}"#]);
    assert_eq!((read_etcd.notes.len(), read_etcd.error), (2, None));
    let consul = read(r#"[{"Key":"a/","Flags":3,"Value":null}]"#, Options::default());
    assert_eq!(consul.rows, [r#"{"key":"a/","value":{"b64":""}}"#]);
    assert_eq!(consul.notes, ["line 1: Consul's flags were not imported"]);
    assert_eq!(rows(r#"{"header":{"cluster_id":1}}"#, Options::default()), [""; 0]);
}

#[test]
fn documents_are_not_mistaken_for_dumps() {
    for json in [r#"{"count":1}"#, r#"{"header":"a","body":"b"}"#] {
        fails(json, Options::default(), &["--key"]);
    }
    let json = r#"{"key":"a","flags":0,"value":"ZGIx"}"#;
    assert_eq!(rows(format!("[{json}]"), by("key")), [document("a", json)]);
}

#[test]
fn a_line_with_junk_after_its_row_yields_nothing() {
    let row = r#"{"key":"a","value":"1"}"#;
    for (junk, message) in [(",\n", "trailing comma"), (" junk", "more text"), ("}", "more text")] {
        let read = read(format!("{row}{junk}"), Options::default());
        let error = read.error.unwrap();
        assert!(read.rows.is_empty() && error.line == 1 && error.message.contains(message));
    }
    assert_eq!(rows(format!("{row} \t\n{row}{row} "), Options::default()), [row; 3]);
}

#[test]
fn a_row_waits_for_the_end_of_its_line_and_no_longer() {
    let mut reader = Reader::new(Options::default().check(MAX_RECORD).unwrap());
    let mut after = |chunk: &'static str| {
        reader.push(Some(chunk.into()));
        std::iter::repeat_with(|| reader.step().unwrap()).find(|it| *it != Step::Working).unwrap()
    };
    assert_eq!(after(r#"{"key":"a","value":"1"} "#), Step::NeedsInput);
    assert!(matches!(after("\n"), Step::Row { line: 1, .. }));
}

#[test]
fn lines_of_arrays_are_not_flattened() {
    for file in ["[1,2]\n[3,4]\n", "{}\n[3,4]\n"] {
        fails(file, by("@row"), &["line 2:", "one array per line"]);
    }
}

#[test]
fn a_document_with_flags_is_not_a_dump_of_consul() {
    let json = r#"{"key":"a","value":"blue","flags":0,"owner":"x"}"#;
    let alone = read(json, Options::default());
    assert_eq!((alone.format, alone.rows), (Format::Rows, vec![json.to_owned()]));
    let entry = r#"{"LockIndex":0,"Key":"a","Flags":0,"Value":"","CreateIndex":1,"ModifyIndex":1}"#;
    fails(format!("[{entry},\n{json}]"), Options::default(), &["line 2:", "Consul", "--key"]);
}

/// The gateway answers `BAD_JSON` for this cause.
#[test]
fn one_word_is_bad_json() {
    assert_eq!(read("x", Options::default()).error.unwrap().cause, crate::Cause::Json);
}

#[test]
fn an_array_that_starts_with_a_word_is_not_a_table() {
    for word in ["null", "true", "false"] {
        let expected = [document("1", word), document("2", r#"{"id":1}"#)];
        assert_eq!(rows(format!("[ {word} ,{{\"id\":1}}]"), by("@row")), expected);
        assert_eq!(rows(format!("[{word}]"), by("@row")), expected[..1]);
    }
    for word in ["NaN", "Infinity", "None", "True", "False"] {
        fails(format!("[{word},{{\"id\":1}}]"), by("@row"), &["line 1:", "JSON", "null"]);
    }
    assert_eq!(rows("[nullable],x\n1,2", by("x")), [document("2", r#"{"[nullable]":1,"x":2}"#)]);
}

fn within(array: &str) -> Options<'_> {
    Options { array: Some(array), ..by("id") }
}

#[test]
fn an_option_reaches_the_array_within_an_object() {
    let expected = [document("1", r#"{"id":1}"#), document("2", r#"{"id":2}"#)];
    for (file, path) in [
        (r#"{"data":[{"id":1},{"id":2}],"next":null}"#, "data"),
        (r#"{ "n" : 2 , "x":{"data":[0]}, "d\u0061ta" : [ {"id":1}, {"id":2} ] }"#, "data"),
        (r#"{"a":{"x":[{}],"b":[{"id":1},{"id":2}],"y":{}},"b":[3]}"#, "a.b"),
        (r#"{"a.b":[{"id":1},{"id":2}],"a":{}}"#, "a.b"),
        ("{\"data\":[{\"id\":1}]}\n{\"data\":[]}\n{\"data\":[{\"id\":2}]}\n", "data"),
    ] {
        assert_eq!(rows(file, within(path)), expected, "{file}");
    }
    let row = r#"{"key":"a","value":"1"}"#;
    let options = Options { key: None, ..within("items") };
    assert_eq!(rows(format!(r#"{{"count":1,"items":[{row}]}}"#), options), [row]);
}

#[test]
fn mistakes_with_an_array_within_an_object_are_named() {
    fails(r#"{"n":[1],"a":{"b":[{"id":1}]}}"#, by("id"), &["no field `id`", "`a.b`", "--array"]);
    for (file, part) in [
        (r#"{"x":[],"a":{"c":[]}}"#, "it has `x`, `a.c`"),
        ("{}", "it has none"),
        (r#"{"a":{"b":null}}"#, "`a.b` must be an array"),
        (r#"{"a":[]}"#, "`a` must be an object"),
        (r#"{"a":{"b":[]}"#, "truncated"),
        (r#"{"a":{"b":[],}}"#, "trailing comma"),
        ("[]", "--array needs"),
        ("id\n1", "--array needs"),
    ] {
        fails(file, within("a.b"), &["line 1:", part]);
    }
}

#[test]
fn an_object_may_be_longer_than_a_record() {
    let documents = Vec::from_iter((0..100).map(|id| format!(r#"{{"id":{id}}}"#))).join(",");
    let file = format!(r#"{{"data":[{documents}]}}"#);
    let read =
        |options: Options<'_>| read_in_chunks(file.as_bytes(), options.check(99).unwrap(), 7).0;
    assert_eq!(read(within("data")).rows.len(), 100);
    assert!(read(by("id")).error.unwrap().advice().unwrap().ends_with("--array"));
}
