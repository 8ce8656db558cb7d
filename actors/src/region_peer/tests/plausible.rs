//! Tests that invalid Raft messages cause no panic and change no state.
use super::cluster::{Cluster, put, voter};
use crate::region_peer::core::Input;
use raft::eraftpb::{Entry, Message, MessageType};
use troupe_types::RegionEpoch;
use troupe_types::raft_message::DiskRoom;

/// Sends a `kind` message, altered by `edit`, from Store `from` to Store `to`; expects a rejection.
fn forge(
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
    cluster
        .give(to, Input::Raft { from, epoch, is_halted: false, room: DiskRoom::PLENTY, message });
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
