//! Tests of elections and voting.
use super::cluster::{Cluster, TICK, learner, put, region_of, voter};
use crate::region_peer::core::Input;
use raft::eraftpb::{Message, MessageType};
use troupe_types::RegionEpoch;
use troupe_types::raft_message::DiskRoom;
use troupe_types::support::PledgeNote;

#[test]
fn a_sole_replica_leads_immediately() {
    let mut cluster = Cluster::of(1);
    cluster.node(1).core.campaign_if_alone();
    cluster.step(1, Input::Flush);
    cluster.settle();
    assert!(cluster.node(1).delegate.clone().unwrap().may_serve);
}

/// Regression: a sole voter sent entries before its term was durable. After a crash it won the same
/// term again and reused the indexes. The learner compares only terms, so it kept the old entries.
#[test]
fn a_sole_voter_sends_nothing_until_its_term_is_durable() {
    let mut cluster = Cluster::with(region_of(vec![voter(1), learner(2)]));
    cluster.node(1).hold_disk = true;
    cluster.tick(&[1], 25);
    assert!(cluster.node(1).leads());
    cluster.write(1, put("b", "lost"));
    assert!(!cluster.node(1).kinds.contains(&"send"));
    cluster.restart(1);
    cluster.node(1).hold_disk = false;
    cluster.tick(&[1], 25);
    let written = cluster.write(1, put("b", "kept"));
    assert!(matches!(cluster.reply(1, written), Some(Ok(_))));
    cluster.tick(&[1], 2);
    assert_eq!(cluster.node(2).commands, [put("b", "kept")]);
    // Once the term is durable, the leader sends without waiting for its disk.
    cluster.node(1).hold_disk = true;
    cluster.node(1).kinds.clear();
    cluster.write(1, put("b", "more"));
    assert!(cluster.node(1).kinds.contains(&"send"));
}

/// Sends store 2 a pre-vote request from store 3, with a term higher than any other.
fn ask_for_vote(cluster: &mut Cluster) {
    let last = cluster.status(3).last_index.get();
    let mut message = Message::default();
    message.set_msg_type(MessageType::MsgRequestPreVote);
    message.from = voter(3).id.get();
    message.to = voter(2).id.get();
    message.term = 20;
    message.index = last;
    message.log_term = 19;
    cluster.wire.clear();
    cluster.give(
        2,
        Input::RaftReceived {
            from: voter(3),
            epoch: RegionEpoch::INITIAL,
            is_halted: false,
            room: DiskRoom::PLENTY,
            message: Box::new(message),
            note: PledgeNote::None,
        },
    );
}

fn answers_vote(cluster: &Cluster) -> bool {
    cluster.wire.iter().any(|p| p.is(MessageType::MsgRequestPreVoteResponse))
}

/// The replica has forgotten which leader it acknowledged, and that leader may still hold a lease.
#[test]
fn a_restarted_replica_does_not_vote_within_one_election_timeout() {
    let mut cluster = Cluster::led();
    cluster.restart(2);
    let just_before = cluster.now.after(TICK * 10 - std::time::Duration::from_nanos(1));
    for (at, answers) in [(cluster.now, false), (just_before, false)] {
        cluster.now = at;
        ask_for_vote(&mut cluster);
        assert_eq!(answers_vote(&cluster), answers);
    }
    cluster.now = cluster.now.after(TICK);
    ask_for_vote(&mut cluster);
    assert!(answers_vote(&cluster));
}

#[test]
fn a_new_replica_votes_immediately() {
    let mut cluster = Cluster::of(3);
    ask_for_vote(&mut cluster);
    assert!(answers_vote(&cluster));
}

/// The simulator relies on the seed determining all of a core's random choices.
#[test]
fn the_same_seed_gives_the_same_election() {
    let ticks = |_| {
        let mut cluster = Cluster::of(3);
        let mut ticks = 0;
        while !cluster.node(2).leads() {
            cluster.tick(&[2], 1);
            ticks += 1;
        }
        ticks
    };
    let all: Vec<u32> = (0..3).map(ticks).collect();
    assert!(all.iter().all(|one| *one == all[0]), "{all:?}");
    assert!((10..20).contains(&all[0]), "{all:?}");
}
