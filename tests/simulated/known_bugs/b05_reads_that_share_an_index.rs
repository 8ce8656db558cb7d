//! B5: batched reads share a stale index (tikv#7971).
//!
//! Reads that arrived during a heartbeat round joined that round and got the index from when it
//! began. Such a read could miss a write that was acknowledged before the read was issued.
//!
//! The test holds the first read's round open, completes a write, issues a second read, and then
//! lets the first round finish. That may release the first read but must not release the second.
use crate::cluster::{KEY, SECOND, in_cluster, millis, plan, sleep};
use raft::eraftpb::MessageType;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use troupe_tests::sim::filters::{Held, Verdict};
use troupe_types::request::Consistency;

#[test]
fn a_read_issued_after_a_write_does_not_join_an_older_round() {
    for seed in 1_501..=1_504 {
        in_cluster(plan(seed), |cluster| async move {
            let net = &cluster.world.net;
            let region = cluster.region_of(KEY).await;
            let leader = cluster.wait_for_leader(region).await;
            cluster.put(leader, KEY, 1).await;
            // No lease renewal round is due soon.
            sleep(millis(50)).await;
            let (first, second) = (Held::default(), Held::default());
            let is_second = Arc::new(AtomicBool::new(false));
            let of_first: Mutex<BTreeSet<Vec<u8>>> = Mutex::default();
            let (park_first, park_second, late) =
                (first.clone(), second.clone(), is_second.clone());
            net.add_filter(move |seen| {
                let context = seen.message.context.to_vec();
                let is_round = seen.region == region
                    && seen.link.0 == leader
                    && seen.is(MessageType::MsgHeartbeat)
                    && !context.is_empty();
                if !is_round {
                    return Verdict::Deliver;
                }
                let mut of_first = of_first.lock().unwrap();
                if !late.load(Ordering::SeqCst) {
                    of_first.insert(context.clone());
                }
                let park = if of_first.contains(&context) { &park_first } else { &park_second };
                Verdict::Hold(park.clone())
            });
            let ask = || {
                let (cluster, how) = (cluster.clone(), (Consistency::Linearizable, 9 * SECOND));
                actix_rt::spawn(async move { cluster.get(leader, KEY, how).await })
            };
            let early = ask();
            cluster.until("the first round", SECOND, || !first.is_empty()).await;
            assert!(cluster.write_at(leader, region, (KEY, 2)).await.is_ok());
            is_second.store(true, Ordering::SeqCst);
            let later = ask();
            cluster.until("the second round", SECOND, || !second.is_empty()).await;
            net.let_go(&first);
            assert!(early.await.unwrap().is_ok());
            sleep(millis(100)).await;
            assert!(!later.is_finished(), "the first round must not confirm the second read");
            net.let_go(&second);
            assert_eq!(later.await.unwrap(), Ok(2), "the second read misses the write");
        });
    }
}
