//! Tests which failed writes a client may take for having no effect.
use super::{Code, Failure, ServiceError, WriteOutcome, all_written};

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
