//! B4: a reused read context (etcd#20418; the `raft` 0.7 crate has the same flaw).
//!
//! A leader confirms a read with a heartbeat round that carries the read's context, and matches
//! responses by context alone. If a duplicated or retried request reuses a context, a delayed
//! response to the *first* round confirms the *second* read. A leader that was deposed in between
//! without noticing then serves stale state as linearizable.
//!
//! The first two tests show that the crate does this and that a fresh context prevents it. The third
//! replays the scenario against a whole cluster, where the leader generates each context as
//! (term, number) and followers never supply one.
use crate::cluster::{KEY, SECOND, in_cluster, millis, plan, sleep};
use protobuf::Message as _;
use raft::eraftpb::{Entry, Message, MessageType};
use raft::storage::MemStorage;
use raft::{Config, RawNode, ReadState};
use troupe_tests::sim::filters::{Held, Verdict, isolates};
use troupe_types::NodeId;
use troupe_types::command::ReadCommand;
use troupe_types::request::{Consistency, RegionBody};

/// Three bare `raft` nodes. Their messages are queued until the test delivers them.
struct Crate {
    nodes: Vec<RawNode<MemStorage>>,
    wire: Vec<Message>,
    reads: Vec<ReadState>,
}

impl Crate {
    /// Creates a group led by replica 1.
    fn with_leader() -> Self {
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = |id| {
            let config = Config { id, check_quorum: true, pre_vote: true, ..Config::default() };
            let storage = MemStorage::new_with_conf_state((vec![1, 2, 3], vec![]));
            RawNode::new(&config, storage, &logger).unwrap()
        };
        let nodes = (1..=3).map(node).collect();
        let mut all = Self { nodes, wire: Vec::new(), reads: Vec::new() };
        all.nodes[0].campaign().unwrap();
        all.settle(|_| true);
        assert_eq!(all.nodes[0].raft.state, raft::StateRole::Leader);
        all
    }

    fn work(&mut self) {
        for node in &mut self.nodes {
            while node.has_ready() {
                let mut ready = node.ready();
                self.wire.extend(ready.take_messages());
                let store = node.raft.raft_log.store.clone();
                store.wl().append(ready.entries()).unwrap();
                if let Some(state) = ready.hs() {
                    store.wl().set_hardstate(state.clone());
                }
                self.wire.extend(ready.take_persisted_messages());
                self.reads.extend(ready.take_read_states());
                let mut light = node.advance(ready);
                self.wire.extend(light.take_messages());
                node.advance_apply();
            }
        }
    }

    /// Delivers the messages that `passes` accepts until none remain. Returns the rest.
    fn settle(&mut self, passes: impl Fn(&Message) -> bool) -> Vec<Message> {
        let mut kept = Vec::new();
        loop {
            self.work();
            if self.wire.is_empty() {
                return kept;
            }
            for message in std::mem::take(&mut self.wire) {
                if passes(&message) {
                    let to = usize::try_from(message.to).unwrap() - 1;
                    let _ = self.nodes[to].step(message);
                } else {
                    kept.push(message);
                }
            }
        }
    }
}

/// Builds a follower's read-index request with `context`.
fn read_request(context: &[u8]) -> Message {
    let mut message = Message::default();
    message.set_msg_type(MessageType::MsgReadIndex);
    (message.from, message.to) = (3, 1);
    let entry = Entry { data: context.to_vec().into(), ..Entry::default() };
    message.entries = vec![entry].into();
    message
}

/// Reads once, deposes the leader without its knowledge, then reads with context `again`. Returns
/// the indexes confirmed for the second read and the actual commit index.
fn read_twice(again: &[u8]) -> (Vec<u64>, u64) {
    let mut all = Crate::with_leader();
    all.nodes[0].step(read_request(b"context")).unwrap();
    let is_late =
        |m: &Message| m.get_msg_type() == MessageType::MsgHeartbeatResponse && m.from == 3;
    let late = all.settle(|message| !is_late(message));
    assert_eq!(late.len(), 1, "the third replica's response is in flight");
    let confirmed = |all: &Crate| all.nodes[2].raft.read_states.len() + all.reads.len();
    assert!(confirmed(&all) > 0, "the first read is confirmed by the second replica");
    all.reads.clear();

    // The others elect replica 2, which commits two more entries. Replica 1 is unaware.
    let apart = |message: &Message| message.from != 1 && message.to != 1;
    let mut order = Message::default();
    order.set_msg_type(MessageType::MsgTimeoutNow);
    (order.from, order.to, order.term) = (1, 2, all.nodes[1].raft.term);
    all.nodes[1].step(order).unwrap();
    all.settle(apart);
    all.nodes[1].propose(vec![], b"newer".to_vec()).unwrap();
    all.settle(apart);
    let committed = all.nodes[1].raft.raft_log.committed;
    assert!(committed > all.nodes[0].raft.raft_log.committed);

    // The second request arrives, followed by the delayed response to the first round.
    all.nodes[0].step(read_request(again)).unwrap();
    let mut answers = all.settle(|message| message.from != 1);
    for message in late {
        all.nodes[0].step(message).unwrap();
        answers.extend(all.settle(|message| message.from != 1));
    }
    let answers = answers.into_iter();
    let answers = answers.filter(|m| m.get_msg_type() == MessageType::MsgReadIndexResp);
    (answers.map(|message| message.index).collect(), committed)
}

#[test]
fn the_crate_confirms_a_reused_context_with_a_delayed_response() {
    let (confirmed, committed) = read_twice(b"context");
    assert_eq!(
        confirmed.len(),
        1,
        "if the crate no longer does this, say so in docs/internals/known-bugs.md"
    );
    assert!(confirmed[0] < committed, "expected a stale index: {} of {committed}", confirmed[0]);
}

#[test]
fn the_crate_confirms_nothing_when_the_context_is_fresh() {
    assert_eq!(read_twice(b"another").0, Vec::<u64>::new());
}

#[test]
pub fn a_deposed_leader_confirms_no_later_read() {
    in_cluster(plan(1_401), |cluster| async move {
        let net = &cluster.world.net;
        let region = cluster.region_of(KEY).await;
        let old = cluster.wait_for_leader(region).await;
        cluster.put(old, KEY, 1).await;
        sleep(SECOND).await;
        let late = Held::default();
        let park = late.clone();
        let slow = cluster.others(old)[1];
        let holding = net.add_filter(move |seen| {
            let is_answer = seen.region == region
                && seen.link == (slow, old)
                && seen.is(MessageType::MsgHeartbeatResponse)
                && !seen.message.context.is_empty();
            if is_answer { Verdict::Hold(park.clone()) } else { Verdict::Deliver }
        });
        let linearizable = (Consistency::Linearizable, 2 * SECOND);
        assert_eq!(cluster.get(old, KEY, linearizable).await, Ok(1));
        cluster.until("a heartbeat response", SECOND, || !late.is_empty()).await;
        net.remove_filter(holding);

        // With its clock frozen and its messages dropped, the old leader cannot tell that it was
        // deposed. The delayed response still matches its term.
        cluster.world.with_node(old, |node| node.clock.freeze(10 * SECOND));
        let alone = net.add_filter(isolates(old));
        cluster.cut_off(old);
        let new = cluster.wait_for_other_leader(region, old).await;
        net.heal();
        assert!(cluster.write_at(new, region, (KEY, 2)).await.is_ok());
        assert!(
            cluster.status(old, region).await.leader.is_some_and(|l| l.store.get() == old.get())
        );

        let keys = vec![troupe_tests::sim::world::World::key(KEY)];
        let command = ReadCommand::RawGet { keys, max_bytes: u64::MAX };
        let body = RegionBody::Read { command, consistency: Consistency::Linearizable };
        let read = actix_rt::spawn(cluster.serve(old, (region, body), 3 * SECOND));
        for _ in 0..50 {
            sleep(millis(20)).await;
            net.replay(&late);
            for (link, mut envelope) in late.copies() {
                let mut message = Message::default();
                message.merge_from_bytes(&envelope.message).unwrap();
                let context = message.context.clone();
                message.set_msg_type(MessageType::MsgReadIndex);
                let entry = Entry { data: context, ..Entry::default() };
                message.entries = vec![entry].into();
                envelope.message = message.write_to_bytes().unwrap().into();
                net.inject(link, envelope);
            }
        }
        let answer = read.await.unwrap();
        assert!(answer.is_err(), "a deposed leader returned {answer:?}");

        net.remove_filter(alone);
        let nodes: [NodeId; 2] = [old, new];
        for node in nodes {
            let read = cluster.get(node, KEY, (Consistency::Linearizable, 10 * SECOND)).await;
            assert_eq!(read, Ok(2));
        }
    });
}
