//! Imports of documents and compressed files. `troupe-files` tests the formats themselves.
use super::fake::{app, gateway, request, send};
use super::streams::last_line;
use serde_json::json;
use troupe_config::Config;
use troupe_types::key::raw_key;

#[actix_web::test]
async fn a_dry_run_shows_what_the_import_then_writes() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    let import = |more: &str| {
        let path = format!("/v1/raw/import?key=id&prefix=p/{more}");
        request("POST", &path).set_payload("Title\nid;n\n007;1,5\n")
    };
    let mut dry = last_line(&send!(app, import("&dry_run")).body);
    let document = r#"{"id":"007","n":1.5}"#;
    let preview = dry.as_object_mut().unwrap().remove("preview");
    assert_eq!(preview, Some(json!([{ "key": "p/007", "value": document }])));
    assert!(fake.store.raw_rows().is_empty());
    assert_eq!(last_line(&send!(app, import("")).body), dry);
    assert_eq!(&fake.store.raw_rows()[&raw_key(0, b"p/007")][..], document.as_bytes());
    assert!(dry["format"] == "csv" && dry["notes"][0].is_string(), "{dry}");
}

#[actix_web::test]
async fn errors_name_the_line_and_the_parameter() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let import = |query: &str, body: &'static str| {
        request("POST", &format!("/v1/raw/import?{query}")).set_payload(body)
    };
    assert_eq!(send!(app, import("decimal=dot", "")).code(), "BAD_PARAMETER");
    let first = send!(app, import("key=id", "id;n\n1;1.234\n")).json();
    assert_eq!(first["context"], json!({ "parameter": "decimal", "line": 2 }));
    let later = last_line(&send!(app, import("key=id", "id\n1\n2\n1\n")).body);
    assert_eq!((&later["rows"], &later["line"]), (&json!(2), &json!(4)), "{later}");
    let no_key = send!(app, import("", "{\"id\":1}")).json();
    assert!(no_key["detail"].as_str().unwrap().ends_with("--key"), "{no_key}");
}

#[actix_web::test]
async fn what_a_compressed_body_expands_to_needs_memory() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    // Expands to one line of ten million spaces.
    let body = include_bytes!("../../files/testdata/spaces.gz").repeat(100);
    let import = || request("POST", "/v1/raw/import?timeout=1s").set_payload(body.clone());
    assert_eq!(last_line(&send!(app, import()).body)["rows"], 0);
    let others = state.admission.memory.share();
    others.hold(state.parts.config.limits.in_flight_bytes.bytes() - (4 << 20));
    assert_eq!(send!(app, import()).code(), "SERVER_BUSY");
}

#[actix_web::test]
async fn a_fault_in_a_file_has_a_definite_effect() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    let import = |body: &'static [u8]| request("POST", "/v1/raw/import?key=id").set_payload(body);
    let table = send!(app, import(b"id,name\n1,Ada\n2,Zo\xeb\n")).json();
    assert_eq!((&table["outcome"], &table["context"]["line"]), (&json!("not_applied"), &json!(3)));
    let after_blank = last_line(&send!(app, import(b"\nid,name\n1,Ada\n2,Zo\xeb\n")).body);
    assert_eq!((&after_blank["rows"], &after_blank["line"]), (&json!(0), &json!(2)));
    assert!(fake.store.raw_rows().is_empty());
    let lines = last_line(&send!(app, import(b"{\"id\":1}\n{\"id\":\"\xeb\"}\n")).body);
    assert_eq!((&lines["rows"], &lines["exact"]), (&json!(1), &json!(true)), "{lines}");
}
