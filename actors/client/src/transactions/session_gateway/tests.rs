//! The errors that a client gets when a reply in an interactive transaction is lost.
use super::*;
use troupe_transport::TransportError;
use troupe_types::RegionError;

/// Found by the simulator (seeds 22, 35 and 42): a successful commit whose reply was lost was
/// reported as `NO_QUORUM` or `PD_UNAVAILABLE`, both of which guarantee that it had no effect.
#[test]
fn a_commit_with_a_lost_reply_is_unknown_unless_its_error_is_final() {
    let heard = |code| commit_error(ServiceError::new(code, "the last that was heard")).code;
    for code in [Code::NoQuorum, Code::PdUnavailable, Code::DeadlineExceeded, Code::ServerBusy] {
        assert_eq!(heard(code), Code::TxnOutcomeUnknown, "{code:?}");
    }
    for code in [Code::TxnExpired, Code::WriteConflict, Code::TxnOutcomeUnknown] {
        assert_eq!(heard(code), code);
    }
}

/// Otherwise, any request to a busy owner could abort its transaction.
#[test]
fn only_an_unreachable_owner_is_presumed_dead() {
    let busy = Failure::Region(RegionError::ServerIsBusy {
        what: troupe_types::error::BusyReason::Mailbox,
        backoff_ms: 10,
    });
    let silent = Failure::Transport(TransportError::UnknownAddress);
    let at = |ms: u64| Moment(0).after(Duration::from_millis(ms));
    let mut silence = Silence::default();
    for ms in [0, 1_900, 2_100, 60_000] {
        assert!(!silence.is_too_long(&busy, at(ms)), "busy after {ms} ms");
    }
    assert!(!silence.is_too_long(&silent, at(60_100)), "the silence has just begun");
    assert!(!silence.is_too_long(&silent, at(62_000)));
    assert!(silence.is_too_long(&silent, at(62_100)));
    assert!(!silence.is_too_long(&busy, at(62_200)), "the owner is back");
    assert!(!silence.is_too_long(&silent, at(64_000)));
}
