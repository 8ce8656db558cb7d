//! TiDB's `FLASHBACK CLUSTER`.
mod protocol;

use super::*;
use crate::transactions::prewrite;
use kvrpcpb::*;
use troupe_types::changes::ChangeId;
use troupe_types::txn::session::{OneShot, TxnOp};
use troupe_types::txn::{TxnCommand, TxnError};
use troupe_types::{KeyRange, Timestamp};

fn row(number: u16) -> Key {
    txn_key(0, format!("A{number:04}").as_bytes())
}

/// The keys that are flashed back, which are part of one Region at first.
fn wanted() -> KeyRange {
    KeyRange::new(row(100), row(900))
}

fn in_patient_cluster(seed: u64, test: impl AsyncFnOnce(&Wire)) {
    let plan = troupe_tests::sim::node::Plan { gc_life_time: 900 * SECOND, ..plan(seed) };
    in_cluster(plan, |cluster| async move { test(&Wire::new(&cluster, TikvApi::V2)).await });
}

#[derive(Clone, Copy)]
enum Phase {
    Prepare { version: u64 },
    Commit { commit_ts: u64 },
}

impl Wire {
    async fn change(&self, numbers: impl IntoIterator<Item = u16>, value: Option<&str>) {
        let op = |number| match value {
            Some(value) => {
                TxnOp::Put { key: row(number), value: value.to_owned().into(), ttl_ms: None }
            }
            None => TxnOp::Delete { key: row(number) },
        };
        let request = OneShot { then: numbers.into_iter().map(op).collect(), ..OneShot::default() };
        self.once(N1, request, 30 * SECOND).await.unwrap();
    }

    async fn contents(&self, numbers: std::ops::Range<u16>, at: u64) -> Vec<Option<Bytes>> {
        let rows = self.values(N1, &Vec::from_iter(numbers.map(row)), Some(Timestamp(at))).await.0;
        rows.into_iter().map(|it| it.map(|(value, _)| value)).collect()
    }

    async fn send_phase(
        &self,
        (node, context): (NodeId, Option<Context>),
        KeyRange { start: start_key, end: end_key }: KeyRange,
        (start_ts, phase): (u64, Phase),
    ) -> Result<FlashbackToVersionResponse, Status> {
        match phase {
            Phase::Prepare { version } => {
                let request = PrepareFlashbackToVersionRequest {
                    context,
                    start_key,
                    end_key,
                    start_ts,
                    version,
                };
                self.call(node, "/tikvpb.Tikv/KvPrepareFlashbackToVersion", &request).await
            }
            Phase::Commit { commit_ts } => {
                let request = FlashbackToVersionRequest { context, start_ts, commit_ts };
                self.call(node, "/tikvpb.Tikv/KvFlashbackToVersion", &request).await
            }
        }
    }

    /// Sends `phase` to each Region until it succeeds, as TiDB does.
    async fn run_phase(&self, start_ts: u64, phase: Phase) {
        let KeyRange { mut start, end } = wanted();
        for _ in 0..500 {
            let route = self.route(&start).await;
            let part = KeyRange::new(start.clone(), self.shape(&start).range.end.min(end.clone()));
            let response = self.send_phase(route, part.clone(), (start_ts, phase)).await;
            let is_done = |it: FlashbackToVersionResponse| {
                assert_eq!(it.error, "");
                it.region_error.is_none_or(|it| it.flashback_not_prepared.is_some())
            };
            match response.is_ok_and(is_done) {
                true if part.end == end => return,
                true => start = part.end,
                false => sleep(millis(100)).await,
            }
        }
        panic!("the phase never ended");
    }

    /// Changes rows inside and outside the range, and prepares to undo that. Returns the version and the start.
    async fn prepared(&self) -> (u64, u64) {
        self.change([50, 100, 200, 300, 950], Some("old")).await;
        let version = self.now().await;
        self.change([50, 100, 400, 950], Some("new")).await;
        self.change([200], None).await;
        let start_ts = self.now().await;
        self.run_phase(start_ts, Phase::Prepare { version }).await;
        (version, start_ts)
    }

    async fn finish(&self, version: u64, start_ts: u64) -> u64 {
        let commit_ts = self.now().await;
        self.run_phase(start_ts, Phase::Commit { commit_ts }).await;
        assert_eq!(
            self.contents(100..900, commit_ts).await,
            self.contents(100..900, version).await
        );
        assert!(self.world.shapes().values().all(|it| it.merge.fence().is_none()));
        commit_ts
    }

    async fn get_row(&self, number: u16, version: u64) -> GetResponse {
        tikv!(self, row(number), "KvGet", GetRequest { key: row(number), version } -> GetResponse)
    }
}

#[test]
fn the_old_rows_return_in_one_commit_and_only_inside_the_range() {
    in_patient_cluster(1, async |wire| {
        let (version, start_ts) = wire.prepared().await;
        let refused = wire.get_row(300, wire.now().await).await.region_error.unwrap();
        assert_eq!(refused.flashback_in_progress.unwrap().flashback_start_ts, start_ts);
        assert_eq!(wire.get_row(100, start_ts - 1).await.value, "new");
        wire.change([51, 951], Some("beside")).await;

        let commit_ts = wire.finish(version, start_ts).await;
        assert_eq!(wire.get_row(100, commit_ts - 1).await.value, "new");
        for outside in [50, 950] {
            assert_eq!(wire.get_row(outside, wire.now().await).await.value, "new");
        }
        let from = ChangeId::after(Timestamp(start_ts));
        let mut reader = wire.service(N1).changes(vec![wanted()], from, false);
        let changes = reader.read(wire.timestamp().await, &wire.options(N1, 9 * SECOND)).await;
        let ids =
            Vec::from_iter(changes.unwrap().into_iter().map(|it| (it.id.key, it.id.ts.get())));
        assert_eq!(ids, [100, 200, 400].map(|number| (row(number), commit_ts)));
        assert_eq!(wire.locks().await, 0);
        wire.change([300], Some("later")).await;
    });
}

#[test]
fn commits_under_way_are_undone_whole_and_no_others_begin() {
    in_patient_cluster(1, async |wire| {
        wire.split(&row(500)).await;
        let (version, start_ts) = (wire.now().await, wire.now().await);
        let (decided, undecided) = ([row(200), row(600)], [row(201), row(601)]);
        let mut starts = Vec::new();
        for keys in [&decided, &undecided] {
            starts.push(wire.timestamp().await);
            for place in 0..2 {
                let request = prewrite(keys, place, starts[starts.len() - 1]);
                let request = troupe_types::txn::Prewrite { lock_ttl_ms: 600_000, ..request };
                wire.prewritten(&keys[place], request).await;
            }
        }
        let commit = async |key: &Key, start_ts| {
            let (keys, commit_ts) = (vec![key.clone()], wire.timestamp().await);
            wire.execute(key, TxnCommand::Commit { keys, start_ts, commit_ts }).await
        };
        commit(&decided[0], starts[0]).await.unwrap();
        wire.run_phase(start_ts, Phase::Prepare { version }).await;

        commit(&undecided[0], starts[1]).await.unwrap_err();
        let late = prewrite(&[row(700)], 0, wire.timestamp().await);
        let refused = wire.execute(&row(700), TxnCommand::Prewrite(late)).await;
        assert!(matches!(refused, Err(TxnError::WriteConflict { .. })), "{refused:?}");
        let commit_ts = wire.finish(version, start_ts).await;
        assert_eq!(wire.get_row(600, commit_ts - 1).await.value, "new");
    });
}

#[test]
fn nobody_can_break_the_locks_of_a_flashback() {
    in_patient_cluster(1, async |wire| {
        let (version, start_ts) = wire.prepared().await;
        sleep(70 * SECOND).await;
        let (service, options) = (wire.service(N1), wire.options(N1, 9 * SECOND));
        let (locks, _) = service.txn_locks(wanted(), None, 9, &options).await.unwrap();
        assert_eq!(locks.len(), 3);
        for lock in &locks {
            service.break_lock(lock, &options).await.unwrap_err();
            let rollback =
                TxnCommand::Rollback { keys: vec![lock.key.clone()], start_ts: lock.start_ts };
            wire.execute(&lock.key, rollback).await.unwrap_err();
        }
        wire.finish(version, start_ts).await;
    });
}

#[test]
fn an_old_route_neither_skips_the_commit_nor_raises_the_fence_again() {
    in_patient_cluster(1, async |wire| {
        let (region, _) = (wire.split(&wanted().start).await.1, wire.split(&wanted().end).await);
        let (first, old) = wire.route(&row(100)).await;
        let other = wire.others(first).into_iter().find(|it| *it != N1).unwrap();
        wire.lead(region, other).await;
        sleep(SECOND).await;
        wire.get_row(100, wire.now().await).await;
        wire.lead(region, first).await;
        let (version, start_ts) = wire.prepared().await;
        wire.lead(region, other).await;

        let commit = Phase::Commit { commit_ts: wire.now().await };
        let stale = wire.send_phase((other, old.clone()), wanted(), (start_ts, commit)).await;
        assert_eq!(stale.unwrap().region_error.unwrap().flashback_not_prepared, None);
        wire.finish(version, start_ts).await;
        for node in wire.world.ids() {
            let late = (start_ts, Phase::Prepare { version });
            let response = wire.send_phase((node, old.clone()), wanted(), late).await.unwrap();
            assert!(response.region_error.is_some());
        }
        assert_eq!(wire.shape(&row(100)).merge.fence(), None);
    });
}

#[test]
fn a_flashback_goes_on_through_crashes_and_splits() {
    for seed in 1..=3 {
        in_patient_cluster(seed, async |wire| {
            let numbers = || (100..900).step_by(4);
            wire.change(numbers(), Some(&"old".repeat(1000))).await;
            let version = wire.now().await;
            wire.change(numbers().map(|it| it + it % 8 / 4), Some(&"new".repeat(1000))).await;
            let start_ts = wire.now().await;
            let trouble = async {
                wire.until("the first locks", 60 * SECOND, || {
                    wire.shape(&row(100)).merge.fence().is_some()
                })
                .await;
                sleep(millis(10 * seed)).await;
                wire.restart(wire.locate(&row(100)).await.1, 3 * SECOND).await;
                wire.split(&row(500)).await;
            };
            futures::join!(wire.run_phase(start_ts, Phase::Prepare { version }), trouble);
            assert_eq!(wire.shape(&row(600)).merge.fence(), Some(Timestamp(start_ts)));
            wire.begin_merge(&row(500));
            sleep(5 * SECOND).await;
            assert!(wire.is_boundary(&row(500)));
            wire.finish(version, start_ts).await;
            assert_eq!(wire.locks().await, 0);
        });
    }
}

#[test]
fn a_version_that_is_gone_raises_no_fence() {
    with_wire(async |wire| {
        let version = wire.now().await;
        wire.change([100], Some("new")).await;
        sleep(60 * SECOND).await;
        let request = (wire.now().await, Phase::Prepare { version });
        let response = wire.send_phase(wire.route(&row(100)).await, wanted(), request).await;
        assert!(response.unwrap().error.contains("safe point"));
        wire.change([100], Some("later")).await;
    });
}
