//! Tests how metrics become rows and an exit code.
use super::*;
use troupe_terminal::exit::Exit;

#[test]
fn each_store_gets_a_state() {
    let metrics = r#"# HELP troupe_replicas Replicas.
troupe_replicas{store="1"} 3
troupe_encryption_bytes{key="none",store="2"} 700
troupe_encryption_bytes{store="3",key="none"} 0
troupe_encryption_bytes{store="3",key="current"} 5e9
troupe_encryption_rotated_seconds{store="3",master_key="00ff"} 12
troupe_encryption_failed{store="3"} 0
troupe_encryption_bytes{store="4",key="none"} 0
troupe_encryption_failed{store="4"} 1
troupe_encryption_failed{store="5"} 0
"#;
    let rows = stores(&json!(9), metrics);
    let states: Vec<_> = rows.iter().map(|row| cell(&row["state"])).collect();
    assert_eq!(states, ["off", "converting", "encrypted", "key_error", "checking"]);
    let expected = json!({
        "node": 9, "store": 3, "state": "encrypted", "failed": false, "plain_bytes": 0,
        "current_key_bytes": 5_000_000_000_u64, "master_key": "00ff", "rotated_at_ms": 12_000,
    });
    assert_eq!(rows[2], expected);
    assert!(outcome(&rows[..3]).is_ok());
    assert_eq!(outcome(&rows).unwrap_err().exit(), Exit::Failed);
    assert_eq!(outcome(&[json!({"state": "unknown"})]).unwrap_err().exit(), Exit::Partial);
}
