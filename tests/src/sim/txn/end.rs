//! Final checks after all faults are healed: all data is available, no locks remain, and the
//! history satisfies the transaction guarantees.
use super::lists::{list_key, list_of};
use super::{CallOutcome, TxnClients, fate_of};
use crate::sim::checkers::txn::book::{ListEnd, Verdict};
use crate::sim::world::World;
use crate::workload::txn::{Fate, Level, ListStep};
use std::future::ready;
use std::ops::ControlFlow;
use std::time::Duration;
use troupe_actors::client::kv_service::{CallOptions, KvService};
use troupe_storage::engine::{Cf, KvEngine};
use troupe_types::request::Consistency;
use troupe_types::txn::session::{Comparison, Condition, OneShot, TxnCompare, TxnOp};
use troupe_types::{Key, KeyRange, NodeId, Timestamp};

/// Virtual time allowed for the cluster to become available.
const LIVENESS: Duration = Duration::from_secs(30);
/// Virtual time allowed for all locks to clear. A lock lives for twenty seconds, and an abandoned
/// interactive transaction keeps its locks until its idle timeout.
const NO_LOCKS: Duration = Duration::from_secs(90);
/// A meaningful run must commit more than this many transactions, or half as many at a light load.
const MIN_COMMITTED: usize = 40;
/// Client number for the final checks.
const LAST: u32 = 1_000;

impl TxnClients {
    /// Waits until enough transactions have committed, then signals the clients to stop. Many
    /// transactions fail under faults, so some may have to run after healing.
    ///
    /// # Panics
    /// Panics if too few transactions commit in time.
    pub async fn stop(&self) {
        let least = MIN_COMMITTED / if self.world.plan.pause_factor > 1 { 2 } else { 1 };
        let has_enough = || ready(self.counts().committed > least);
        self.world.until("transactions to commit", LIVENESS, has_enough).await;
        self.is_over.set(true);
    }

    /// Waits for all clients to stop, then checks all data through every node.
    ///
    /// # Panics
    /// Panics on a violation.
    pub async fn finish(&self) -> Verdict {
        let is_idle = || ready(self.running.get() == 0);
        self.world.until("transaction clients to stop", LIVENESS, is_idle).await;
        assert_eq!(
            *self.broken.borrow(),
            Vec::<String>::new(),
            "clients see no unexpected replies"
        );
        for node in self.world.ids() {
            self.serve_everything(node).await;
        }
        self.until_leases_expire().await;
        if self.world.plan.indexes {
            self.until_an_index_matches().await;
        }
        self.until_no_lock_is_left().await;
        let verdict = self.verdict();
        assert_eq!(verdict.wrong, Vec::<String>::new(), "transaction guarantees hold");
        verdict
    }

    async fn serve_everything(&self, node: NodeId) {
        let money = || self.final_balance_read(node, LIVENESS / 3);
        self.world.until(&format!("accounts through node {node}"), LIVENESS, money).await;
        let lists = || self.read_all_lists(node);
        self.world.until(&format!("lists through node {node}"), LIVENESS, lists).await;
        for list in 0..self.mix.lists {
            let value = u64::from(LAST) * 1_000_000 + node.get() * 1_000 + u64::from(list);
            let append = || self.final_append(node, list, value);
            let what = format!("an append to list {list} through node {node}");
            self.world.until(&what, LIVENESS, append).await;
        }
    }

    pub(super) async fn final_call<
        T,
        F: Future<Output = Result<T, troupe_actors::client::kv_service::ServiceError>>,
    >(
        &self,
        node: NodeId,
        call: impl FnOnce(KvService, CallOptions) -> F,
    ) -> Option<T> {
        let patience = (LIVENESS / 3, LIVENESS / 2);
        match self.call(node, patience, Consistency::Leader, call).await {
            CallOutcome::Answer(answer) => Some(answer),
            CallOutcome::Refused(error) => {
                assert_eq!(fate_of(&error), Fate::Failed, "unknown outcome after healing: {error}");
                None
            }
            CallOutcome::Lost => panic!("reply from node {node} lost after all faults were healed"),
        }
    }

    async fn read_all_lists(&self, node: NodeId) -> bool {
        let lists: Vec<u32> = (0..self.mix.lists).collect();
        let keys: Vec<Key> = lists.iter().map(|list| list_key(*list)).collect();
        let id = self.list_txn(LAST, Level::Snapshot, Vec::new());
        let call = |service: KvService, options: CallOptions| async move {
            service.txn_batch_get(keys, None, &options).await
        };
        let Some((rows, read_ts)) = self.final_call(node, call).await else {
            self.end_list(node, id, Fate::Failed, ListEnd::default());
            return false;
        };
        let read = |(list, row): (&u32, &Option<_>)| ListStep::Read(*list, list_of(row.as_ref()));
        let steps = Some(lists.iter().zip(&rows).map(read).collect());
        let end = ListEnd { steps, read_ts: Some(read_ts), commit_ts: None };
        self.end_list(node, id, Fate::Committed, end);
        true
    }

    async fn final_append(&self, node: NodeId, list: u32, value: u64) -> bool {
        let key = list_key(list);
        let get = key.clone();
        let id = self.list_txn(LAST, Level::Serializable, Vec::new());
        let call = |service: KvService, options: CallOptions| async move {
            let (row, _) = service.txn_get(get.clone(), None, &options).await?;
            let version = row.as_ref().map_or(Timestamp::ZERO, |row| row.commit_ts);
            let old = list_of(row.as_ref());
            let is_unchanged = Condition::Version(Comparison::Eq, version);
            let put = TxnOp::Put {
                key: get.clone(),
                value: self.list_value(&[old.clone(), vec![value]].concat()),
                ttl_ms: None,
            };
            let request = OneShot {
                conditions: vec![TxnCompare { key: get, condition: is_unchanged }],
                then: vec![put],
                ..OneShot::default()
            };
            Ok((service.txn_once(request, &options).await?, old))
        };
        let done = self.final_call(node, call).await.filter(|(outcome, _)| outcome.succeeded);
        let Some((outcome, old)) = done else {
            self.end_list(node, id, Fate::Failed, ListEnd::default());
            return false;
        };
        let steps = vec![ListStep::Read(list, old), ListStep::Append(list, value)];
        let commit_ts = Some(outcome.commit_ts);
        let end = ListEnd { steps: Some(steps), read_ts: None, commit_ts };
        self.end_list(node, id, Fate::Committed, end);
        true
    }

    /// Resolves the locks left by dead transactions until none remain.
    async fn until_no_lock_is_left(&self) {
        let is_clean = || async {
            let node = self.world.ids()[0];
            let call = |service: KvService, options: CallOptions| async move {
                let space = KeyRange::txn_space();
                service.txn_resolve_locks(space.clone(), None, &options).await?;
                service.txn_locks(space, None, 10, &options).await
            };
            let listed = self.final_call(node, call).await;
            let is_clean = listed.is_some_and(|(locks, rest)| locks.is_empty() && rest.is_none());
            if !is_clean {
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
            is_clean && locks_on_disk(&self.world) == 0
        };
        self.world.until("locks to be resolved", NO_LOCKS, is_clean).await;
    }
}

/// Counts the lock rows on all nodes.
fn locks_on_disk(world: &World) -> u64 {
    let range = KeyRange::txn_space().data_range();
    let count = |node: NodeId| {
        let snapshot = world.with_node(node, |node| node.disk.engine.snapshot());
        let mut rows = 0;
        let scanned = snapshot.scan(Cf::Lock, &range, false, &mut |_, _| {
            rows += 1;
            ControlFlow::Continue(())
        });
        scanned.expect("in-memory reads succeed");
        rows
    };
    world.ids().into_iter().map(count).sum()
}
