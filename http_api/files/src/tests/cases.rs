//! The files in `testdata/`. The `files` scenario imports them into a real cluster.
use super::*;

fn file(name: &str) -> Vec<u8> {
    std::fs::read(format!("{}/testdata/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

#[test]
fn documents_need_only_a_key() {
    let people = [r#"{"id":1,"name":"Ada","age":36}"#, r#"{"id":2,"name":"Zoë","age":41}"#];
    let expected = [document("1", people[0]), document("2", people[1])];
    assert_eq!(rows(file("people.csv"), by("id")), expected);
    let expected =
        [document("1", r#"{"id":1,"name":"Ada"}"#), document("2", r#"{"id":2,"name":"Zoë"}"#)];
    assert_eq!(rows(file("array.json"), by("id")), expected);
    assert_eq!(rows(file("documents.jsonl"), by("id")), expected);
}

#[test]
fn documents_without_a_key_name_the_option() {
    fails(file("people.csv"), Options::default(), &["line 1:", "--key", "`id`, `name`, `age`"]);
    let row = &rows(file("array.json"), Options::default())[0];
    assert!(matches!(mend_row(row.as_bytes(), 1), Ok(Mended::Advice(it)) if it.contains("--key")));
}

#[test]
fn rows_and_dumps_need_no_options() {
    let ada = r#"{"key":"p/1","value":"Ada"}"#;
    let (a, b) = (r#"{"key":"p/1","value":"a"}"#, r#"{"key":"p/2","value":"b"}"#);
    let etcd = [
        r#"{"key":{"b64":"L2FwcC9kYi9ob3N0"},"value":{"b64":"ZGIx"}}"#,
        r#"{"key":{"b64":"L2FwcC9kYi9wb3J0"},"value":{"b64":"NTQzMg=="}}"#,
    ];
    let cases: [(&str, &[&str]); 8] = [
        ("rows-array.json", &[ada]),
        ("rows.jsonl.gz", &[ada]),
        ("bom.jsonl", &[ada]),
        ("utf16.jsonl", &[a]),
        ("cr.jsonl", &[a, b]),
        ("number-value.jsonl", &[r#"{"key":"p/1","value":{"json":5}}"#]),
        ("etcdctl-get.json", &etcd),
        ("consul-export.json", &[r#"{"key":"app/db/host","value":{"b64":"ZGIx"}}"#]),
    ];
    for (name, expected) in cases {
        assert_eq!(rows(file(name), Options::default()), expected, "{name}");
    }
}

#[test]
fn mistakes_are_named() {
    let none = Options::default();
    fails(file("latin1.jsonl"), none, &["line 1: the file is not UTF-8", "--encoding"]);
    let latin1 = Options { encoding: Some("latin1"), ..none };
    assert_eq!(rows(file("latin1.jsonl"), latin1), [r#"{"key":"p/1","value":"Zoë"}"#]);
    fails(file("nan.jsonl"), none, &["line 1: JSON has no NaN"]);
    fails(file("bad-second-line.jsonl"), none, &["line 2: trailing comma"]);
    let advice = mend_row(&file("object-value.jsonl"), 1);
    assert!(matches!(advice, Ok(Mended::Advice(it)) if it.contains(r#"{"json":"#)));
}
