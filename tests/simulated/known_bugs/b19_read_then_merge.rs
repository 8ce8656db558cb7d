//! B19 with splits and merges: state that belongs to keys stays with a Region (tikv#8468, tikv#8508).
//!
//! A merge moves keys to another leader without an election. That leader knows nothing of the reads
//! at the source, so it could commit below one of them. Likewise, a lock that the parent's leader
//! holds in memory means nothing once its key has been to another Region and back.
//!
//! The first test reads at the source, merges, and prewrites at the target at once. The second one
//! locks a key, splits it off, commits it at the child, merges it back in the same term, and prewrites.
use crate::cluster::{SECOND, in_cluster, millis, plan, sleep};
use crate::transactions::{key, lock, prewrite};
use troupe_tests::sim::checkers::ranges::Step;
use troupe_tests::sim::filters::Verdict;
use troupe_types::txn::session::{OneShot, TxnOp};
use troupe_types::txn::{PessimisticAction, Prewrite, TxnCommand};
use troupe_types::{NodeId, SYSTEM_REGION};

#[test]
fn b19_no_commit_below_what_was_read_at_the_source() {
    in_cluster(plan(1_340), |cluster| async move {
        let keys = [key(2)];
        for round in 0..10 {
            let (target, source) = cluster.split(&keys[0]).await;
            // The target's Store must not learn of the read by any other way.
            for (region, node) in [(target, 1), (source, 2), (SYSTEM_REGION, 3)] {
                cluster.lead(region, NodeId(node)).await;
            }
            // Each leader must have heard from its followers.
            sleep(SECOND).await;
            let start_ts = cluster.timestamp().await;
            let absorbed = cluster.step(Step::Absorb);
            let expects = cluster.step(Step::Expect);
            // The source serves until its leader's Store has seen Expect.
            let unseen = cluster.world.net.add_filter(move |seen| {
                let is_held_back = seen.region == target && seen.link.1 == NodeId(2);
                if is_held_back { Verdict::Drop } else { Verdict::Deliver }
            });
            cluster.begin_merge(&keys[0]);
            expects.await;
            // The target asks for a timestamp after Expect too, so the read must come later.
            sleep(millis(100)).await;
            let (before, read_ts) = cluster.values(NodeId(2), &keys, None).await;
            cluster.world.net.remove_filter(unseen);
            absorbed.await;
            let command = Prewrite {
                async_commit: Some(Vec::new()),
                try_one_pc: round % 2 == 0,
                ..prewrite(&keys, 0, start_ts)
            };
            let (min_commit_ts, one_pc) = cluster.prewritten(&keys[0], command).await;
            let commit_ts = min_commit_ts.max(one_pc);
            assert!(commit_ts > read_ts, "round {round}: {commit_ts} is not above {read_ts}");
            sleep(millis(200)).await;
            let (again, _) = cluster.values(NodeId(1), &keys, Some(read_ts)).await;
            assert_eq!(again, before, "round {round}: the snapshot changed");
            let (now, _) = cluster.values(NodeId(1), &keys, None).await;
            assert_eq!(now[0].as_ref().map(|(_, at)| *at), Some(commit_ts), "round {round}");
        }
    });
}

#[test]
fn a_lock_in_memory_does_not_outlive_a_split_and_a_merge() {
    in_cluster(plan(1_341), |cluster| async move {
        let keys = [key(2)];
        let (parent, leader) = cluster.locate(&keys[0]).await;
        let term = cluster.status(leader, parent).await.term;
        let early = cluster.timestamp().await;
        cluster.execute(&keys[0], lock(&keys[0], &keys[0], (early, early))).await.unwrap();

        let (_, child) = cluster.split(&keys[0]).await;
        cluster.lead(child, crate::ranges::next(leader)).await;
        // The lock expires, so the next writer rolls it back at the child.
        sleep(4 * SECOND).await;
        let put = TxnOp::Put { key: keys[0].clone(), value: "late".into(), ttl_ms: None };
        let late = OneShot { then: vec![put], ..OneShot::default() };
        cluster.once(leader, late, 20 * SECOND).await.unwrap();
        cluster.merge(&keys[0]).await;
        assert_eq!(cluster.status(leader, parent).await.term, term);

        let mut stale = Prewrite { for_update_ts: early, ..prewrite(&keys, 0, early) };
        stale.mutations[0].pessimistic = PessimisticAction::Check;
        let answer = cluster.execute(&keys[0], TxnCommand::Prewrite(stale)).await;
        assert!(answer.is_err(), "the prewrite would overwrite a commit: {answer:?}");
    });
}
