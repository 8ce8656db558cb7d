//! Tests that invalid Raft messages cause no panic and change no state.
use super::cluster::{Cluster, put, voter};
use crate::region_peer::core::Input;
use protobuf::ProtobufEnum;
use raft::eraftpb::{Entry, Message, MessageType};
use troupe_runtime::env::Rngs;
use troupe_runtime::real_env::SeededRngs;
use troupe_types::RegionEpoch;
use troupe_types::raft_message::DiskRoom;
use troupe_types::support::PledgeNote;

/// Sends a `kind` message, altered by `edit`, from Store `from` to Store `to`.
fn send(
    cluster: &mut Cluster,
    (from, to): (u64, u64),
    kind: MessageType,
    edit: impl FnOnce(&mut Message),
) {
    let status = cluster.status(1);
    let mut message = Message::default();
    message.set_msg_type(kind);
    (message.from, message.to) = (voter(from).id.get(), voter(to).id.get());
    message.term = status.term.get();
    message.index = status.last_index.get();
    message.log_term = message.term;
    edit(&mut message);
    let (from, epoch) = (voter(from), RegionEpoch::INITIAL);
    cluster.give(
        to,
        Input::RaftReceived {
            from,
            epoch,
            is_halted: false,
            room: DiskRoom::PLENTY,
            message: Box::new(message),
            note: PledgeNote::None,
        },
    );
}

/// Like [`send`], but expects a rejection.
fn forge(
    cluster: &mut Cluster,
    (from, to): (u64, u64),
    kind: MessageType,
    edit: impl FnOnce(&mut Message),
) {
    send(cluster, (from, to), kind, edit);
    assert!(cluster.node(to).refused.pop().is_some(), "{kind:?} was accepted");
}

/// Regression: a heartbeat with a commit index beyond the log made a replica panic, and one with the
/// maximum term permanently prevented elections.
#[test]
fn forged_messages_do_no_harm() {
    use MessageType::{MsgAppend, MsgAppendResponse, MsgHeartbeat, MsgRequestVote};
    let mut cluster = Cluster::led();
    cluster.write(1, put("b", "1"));
    let before = cluster.status(2);
    forge(&mut cluster, (1, 2), MsgHeartbeat, |m| m.commit = u64::MAX);
    forge(&mut cluster, (1, 2), MsgHeartbeat, |m| m.term = u64::MAX);
    forge(&mut cluster, (3, 2), MsgRequestVote, |m| m.term = u64::MAX);
    forge(&mut cluster, (2, 1), MsgAppendResponse, |m| m.term = u64::MAX);
    forge(&mut cluster, (2, 1), MsgAppendResponse, |m| m.index += 1);
    forge(&mut cluster, (2, 1), MsgAppendResponse, |m| m.from = voter(1).id.get());
    forge(&mut cluster, (1, 2), MsgAppend, |m| m.term = 0);
    forge(&mut cluster, (1, 2), MsgAppend, |m| {
        let entry = Entry { index: m.index + 2, term: m.term, ..Entry::default() };
        m.entries = vec![entry].into();
    });
    assert_eq!(cluster.status(2), before);
    cluster.isolate(1);
    cluster.tick(&[2, 3], 60);
    let leader = [2, 3].into_iter().find(|store| cluster.node(*store).leads());
    let leader = leader.expect("elections still work");
    let written = cluster.write(leader, put("b", "2"));
    assert!(cluster.reply(leader, written).unwrap().is_ok());
}

/// Regression: an append with `log_term` 0 matched any index beyond the log, and committed it.
#[test]
fn no_combination_of_extreme_fields_makes_a_replica_panic() {
    let mut rng = SeededRngs::new(1).rng("forged");
    for (kind, route) in MessageType::values().iter().flat_map(|k| [(*k, (1, 2)), (*k, (2, 1))]) {
        for _ in 0..400 {
            let mut cluster = Cluster::led();
            cluster.write(1, put("b", "1"));
            send(&mut cluster, route, kind, |m| {
                let mut pick = |values: &[u64]| values[rng.next_u64() as usize % values.len()];
                let indexes = [0, m.index, m.index + 1_000, u64::MAX];
                let terms = [0, m.term, u64::MAX];
                (m.index, m.commit) = (pick(&indexes), pick(&indexes));
                (m.reject_hint, m.request_snapshot) = (pick(&indexes), pick(&indexes));
                (m.log_term, m.commit_term) = (pick(&terms), pick(&terms));
                (m.term, m.reject) = (m.term + pick(&[0, 1]), pick(&[0, 1]) == 1);
                if pick(&[0, 1]) == 1 {
                    let (index, term) = (m.index.wrapping_add(1), pick(&terms));
                    m.entries.push(Entry { index, term, ..Entry::default() });
                }
                println!("{m:?}");
            });
            cluster.isolate(route.1);
            cluster.tick(&[route.1], 2);
        }
    }
}
