//! Tests detection of logs that contradict each other or their own earlier state.
use super::{EntryView, LogView, LogWatch};
use raft::eraftpb::HardState;
use troupe_storage::raft_log::LogState;
use troupe_types::{
    KeyRange, LogIndex, Merge, Peer, PeerId, Region, RegionEpoch, RegionId, StoreId, Term,
};

/// Builds one of three replicas. Its log holds entries with `terms` after index 5 (term 5), and is
/// committed and applied up to `committed`.
fn view(store: u64, terms: &[u64], committed: u64) -> LogView {
    let peers = (1..=3).map(|id| Peer::voter(PeerId(id), StoreId(id))).collect();
    let range = KeyRange::new(&b"a"[..], &b"z"[..]);
    let entry = |term: &u64| EntryView { term: Term(*term), hash: *term, is_conf: false };
    let term = terms.last().copied().unwrap_or(5);
    LogView {
        store: StoreId(store),
        life: 1,
        peer: PeerId(store),
        region: Region {
            id: RegionId(2),
            range,
            epoch: RegionEpoch::INITIAL,
            peers,
            merge: Merge::None,
        },
        applied: LogIndex(committed),
        applied_term: committed.checked_sub(6).map_or(Term(5), |at| Term(terms[at as usize])),
        log: LogState {
            hard_state: HardState { term, commit: committed, ..HardState::default() },
            truncated: (LogIndex(5), Term(5)),
            last_index: LogIndex(5 + terms.len() as u64),
            pledge: None,
        },
        entries: terms.iter().map(entry).collect(),
    }
}

/// Checks `looks` in order and returns the violations.
fn wrong(looks: &[Vec<LogView>]) -> Vec<String> {
    let mut watch = LogWatch::default();
    // The first check establishes the membership.
    watch.look(&[view(1, &[], 5), view(2, &[], 5), view(3, &[], 5)]);
    looks.iter().for_each(|views| watch.look(views));
    watch.wrong().to_vec()
}

fn assert_found(looks: &[Vec<LogView>], what: &str) {
    let wrong = wrong(looks);
    assert!(wrong.len() == 1 && wrong[0].contains(what), "expected {what}, found {wrong:?}");
}

#[test]
fn logs_may_differ_in_uncommitted_entries() {
    let uncommitted = vec![view(1, &[6, 6, 6], 7), view(2, &[6, 6], 6), view(3, &[6, 7], 6)];
    let later = vec![view(1, &[6, 6, 6], 8), view(2, &[6, 6, 6], 8), view(3, &[6, 6, 6], 7)];
    assert_eq!(wrong(&[uncommitted[..2].to_vec(), later]), Vec::<String>::new());
    assert_eq!(wrong(&[uncommitted]), Vec::<String>::new());
}

#[test]
fn conflicting_entries_are_detected_across_checks() {
    let mut other = view(2, &[6], 5);
    other.entries[0].hash = 99;
    assert_found(&[vec![view(1, &[6], 5), other.clone()]], "entry 6 is");
    assert_found(&[vec![view(1, &[6], 5)], vec![other]], "entry 6 is");
}

#[test]
fn an_entry_with_different_predecessors_is_detected() {
    assert_found(&[vec![view(1, &[6, 7], 5), view(2, &[5, 7], 5)]], "entry 7 is");
    let mut cut = view(2, &[7], 5);
    cut.log.truncated = (LogIndex(6), Term(5));
    cut.log.last_index = LogIndex(7);
    assert_found(&[vec![view(1, &[6, 7], 5), cut]], "entry 7 is");
}

#[test]
fn an_overwritten_committed_entry_is_detected() {
    let before = vec![view(1, &[6], 6), view(2, &[6], 6), view(3, &[], 5)];
    let after = vec![view(1, &[6], 6), view(2, &[6], 6), view(3, &[7], 6)];
    assert_found(&[before, after], "was committed");
}

#[test]
fn a_commit_without_a_durable_majority_is_detected() {
    let one_disk = vec![view(1, &[6], 6), view(2, &[], 5), view(3, &[], 5)];
    assert_found(&[one_disk], "on only 1 disks");
}

#[test]
fn a_snapshot_does_not_commit_the_log_it_replaces() {
    let mut installed = view(3, &[7, 7], 5);
    (installed.applied, installed.applied_term) = (LogIndex(7), Term(6));
    let before = vec![view(1, &[6, 6], 7), view(2, &[6, 6], 7), installed];
    assert_eq!(wrong(&[before]), Vec::<String>::new());
}

#[test]
fn truncated_entries_count_towards_the_majority() {
    let mut cut = view(2, &[6, 6], 7);
    cut.entries.clear();
    cut.log.truncated = (LogIndex(7), Term(6));
    cut.log.last_index = LogIndex(7);
    let held = vec![view(1, &[6, 6], 6), cut, view(3, &[], 5)];
    assert_eq!(wrong(&[held]), Vec::<String>::new());
}

#[test]
fn the_majority_check_is_skipped_during_membership_changes() {
    let mut changing = view(1, &[6], 6);
    changing.region.epoch.conf_ver += 1;
    let others = [view(2, &[], 5), view(3, &[], 5)];
    let looks = [&[changing][..], &others].concat();
    assert_eq!(wrong(&[looks]), Vec::<String>::new());
}

#[test]
fn term_regressions_and_double_votes_are_detected() {
    assert_found(&[vec![view(1, &[6], 5)], vec![view(1, &[], 5)]], "the term regressed");
    let voted = |vote, life| {
        let mut view = view(1, &[6], 5);
        (view.log.hard_state.vote, view.life) = (vote, life);
        vec![view]
    };
    assert_found(&[voted(1, 1), voted(2, 1)], "another vote");
    assert_found(&[voted(1, 1), voted(0, 2)], "another vote");
    assert_eq!(wrong(&[voted(0, 1), voted(2, 2)]), Vec::<String>::new());
}

#[test]
fn indexes_may_regress_only_after_a_crash() {
    let applied = |applied, life| {
        let mut view = view(1, &[6, 6], 7);
        (view.applied, view.life) = (LogIndex(applied), life);
        vec![view, self::view(2, &[6, 6], 7)]
    };
    assert_found(&[applied(7, 1), applied(6, 1)], "the applied index regressed");
    assert_eq!(wrong(&[applied(7, 1), applied(6, 2)]), Vec::<String>::new());
    let mut back = applied(7, 1);
    back[0].log.hard_state.commit = 6;
    assert_found(&[applied(7, 1), back], "the commit index regressed");
}
