//! Tests of `max_ts` synchronisation after a leader change.
use super::*;
use crate::txn_scheduler::core::max_ts::{MaxTsSync, may_choose_commit_ts};

fn term(term: u64) -> Tenure {
    Tenure { term: Term(term), ..TENURE }
}

#[test]
fn only_a_timestamp_requested_after_the_election_counts() {
    let mut book = MaxTsSync::default();
    assert!(!book.begin(ms(0)), "there is no leader yet");
    book.on_led(REGION, term(6));
    assert!(book.begin(ms(1)));
    // The Store wins a new term and another Region while the request is in flight.
    book.on_led(REGION, term(7));
    book.on_led(RegionId(8), term(9));
    assert!(!book.begin(ms(2)), "one request at a time");
    book.on_answer(ms(3), true);
    assert_eq!((book.synced(REGION), book.synced(RegionId(8))), (Some(term(6)), None));
    assert!(book.begin(ms(3)));
    book.on_answer(ms(4), true);
    assert_eq!((book.synced(REGION), book.synced(RegionId(8))), (Some(term(7)), Some(term(9))));
    book.on_led(REGION, term(7));
    assert!(!book.begin(ms(5)), "the term is already synced");
}

#[test]
fn a_failed_max_ts_sync_is_retried() {
    let mut book = MaxTsSync::default();
    book.on_led(REGION, term(6));
    assert!(book.begin(ms(0)));
    book.on_answer(ms(10), false);
    assert_eq!((book.synced(REGION), book.retry_at()), (None, Some(ms(210))));
    assert!(!book.begin(ms(209)));
    assert!(book.begin(ms(210)));
    book.on_answer(ms(220), true);
    assert_eq!((book.synced(REGION), book.retry_at()), (Some(term(6)), None));
}

#[test]
fn the_synced_term_must_match_exactly() {
    let table =
        [(None, false), (Some(term(5)), false), (Some(term(6)), true), (Some(term(7)), false)];
    for (synced, expected) in table {
        assert_eq!(may_choose_commit_ts(synced, TENURE), expected, "{synced:?}");
    }
}

#[test]
fn a_new_leader_syncs_max_ts_automatically() {
    let mut script = Script::new();
    script.step(led(TERM, 1, "z"));
    script.saw(&["ask PD"]);
    script.step(Input::TimestampAnswered { is_raised: false });
    script.saw(&[]);
    let retry = script.core.next_wake().expect("a retry is scheduled");
    script.wake_at(retry);
    script.saw(&["ask PD"]);
    script.step(Input::TimestampAnswered { is_raised: true });
    assert_eq!(script.core.next_wake(), None);
}
