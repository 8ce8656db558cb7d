//! Tests which failed writes a client may take for having no effect, and the hashes of keys.
use super::{Code, Failure, ServiceError, WriteOutcome, all_written, key_hash};
use troupe_types::key::txn_key;

fn failure(written: u64, codes: &[Code]) -> Failure {
    let failed = codes.iter().map(|code| ("k".into(), ServiceError::new(*code, ""))).collect();
    all_written(WriteOutcome { written, failed, served_by: None }).unwrap_err().into()
}

#[test]
fn a_write_that_may_have_partly_succeeded_has_an_unknown_outcome() {
    let (busy, unknown) = (Code::ServerBusy, Code::OutcomeUnknown);
    assert!(matches!(failure(0, &[busy]), Failure::Region(_)));
    assert!(matches!(failure(1, &[busy]), Failure::Unknown(_)));
    assert!(matches!(failure(0, &[busy, unknown, busy]), Failure::Unknown(_)));
}

/// The hashes come from the Go library that client-go uses. Each length takes another branch.
#[test]
fn a_key_has_the_same_hash_as_in_the_client() {
    for (length, hash) in [
        (1, 17899874606167076839),
        (5, 8761899280119110386),
        (12, 11821231575511179249),
        (19, 6909714317111252976),
        (40, 11853644979370140193),
        (200, 13465112140707549203),
    ] {
        assert_eq!(key_hash(&txn_key(7, &b"\xf1k".repeat(length)[..length])), hash);
    }
}
