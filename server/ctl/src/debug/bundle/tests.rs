//! Tests what a bundle leaves out. `tests/ui/problems.test.js` makes one from a real cluster.
use super::doubt;
use super::redact::{document, prose};
use serde_json::json;

#[test]
fn errors_and_log_lines_lose_quotations_and_credentials() {
    let token = format!("troupe_{}", "a1".repeat(20));
    for (text, expected) in [
        ("Region 7 has no leader", "Region 7 has no leader"),
        (r#"bad range [b"a\"SECRET", b"z")"#, "bad range [b(removed)"),
        ("unknown field `a`SECRET`", "unknown field (removed)"),
        (r#"failed job="a" key="SECRET" store=1"#, "failed job=a key=(removed)"),
        ("key=[83, 69, 67] region=7", "key=(removed)"),
        ("url=https://me:SECRET@host:1/SECRET?x=SECRET failed", "url=https://host:1 failed"),
        ("cannot use s3://me:SE/CRET@bucket/x", "cannot use s3://(removed)"),
        (
            "error=cannot send to http://h:1: 500 Oops: SECRET",
            "error=cannot send to http://h:1: 500 Oops",
        ),
        (&format!("token={token} was refused"), "(removed) was refused"),
    ] {
        assert_eq!(prose(text), expected);
    }
}

#[test]
fn only_known_fields_keep_their_text() {
    let mut job =
        json!({"name": "a", "rows": 7, "next_key": {"b64": "x"}, "key": "x", "new": ["x"]});
    document("/v1/jobs", &mut job);
    let gone = "(removed)";
    assert_eq!(
        job,
        json!({"name": "a", "rows": 7, "next_key": {"b64": gone}, "key": gone, "new": [gone]})
    );
    let mut setting = json!({"key": "jobs.directory", "value": "s3://me:x@bucket/x"});
    document("/v1/config/explain", &mut setting);
    assert_eq!(setting, json!({"key": "jobs.directory", "value": "s3://bucket"}));
}

#[test]
fn another_cluster_at_the_address_of_a_node_is_left_out() {
    let (ours, other) = (json!({"id": "1", "name": "a"}), json!({"id": "2", "name": "a"}));
    assert_eq!(doubt(Some(&ours), Some(&other)), Some("belongs to another cluster"));
    assert!(doubt(None, Some(&other)).is_some());
    assert_eq!(doubt(Some(&ours), Some(&ours)), None);
    assert_eq!(doubt(Some(&ours), None), None);
    assert_eq!(doubt(None, None), None);
}
