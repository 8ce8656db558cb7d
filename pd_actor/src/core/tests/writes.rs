//! PD's writes stay small enough for a Raft entry.
use super::*;
use troupe_types::PeerRole;
use troupe_types::pd::rules::{PlacementRule, ReplicaSet};

#[test]
fn changes_are_refused_while_the_next_write_is_full() {
    let mut pd = Bench::first(1, 1);
    let ScheduleReply::Rules(rules) = pd.schedule(ScheduleRequest::Rules) else {
        panic!("no rules")
    };
    let set = |i: usize| -> PdRequest {
        let prefix = troupe_types::key::raw_key(0, format!("{i:01000}").as_bytes());
        let (name, range) = (format!("test/r{i}").parse().unwrap(), KeyRange::prefix(&prefix));
        let replicas =
            vec![ReplicaSet { role: PeerRole::Voter, count: 1, constraints: Vec::new() }];
        ScheduleRequest::SetRule(PlacementRule { name, range, replicas, ..rules[0].clone() }).into()
    };
    pd.holds_writes = true;
    let mut last = 0;
    while pd.replies.is_empty() {
        last += 1;
        assert!(last < 1000, "nothing is refused");
        pd.send(set(last));
    }
    let refusal = pd.replies.values().next().unwrap();
    assert!(matches!(refusal, Err(PdError::Unavailable { .. })), "{refusal:?}");
    assert!(last > 400, "rule {last} was refused");
    let node = NodeInfo { id: NodeId(0), ..node(2) };
    assert_eq!(pd.code(PdRequest::Join { node, identities: vec![1002] }), "unavailable");
    pd.release();
    pd.release();
    pd.holds_writes = false;
    assert_eq!(pd.code(set(last)), "ok");
}
