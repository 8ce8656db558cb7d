//! Helpers for driving an interactive transaction and committing other writes between its steps.
use super::*;
use crate::ServiceError;
use crate::memory::MemoryLimit;
use crate::transactions::coordinator::{Cleanup, Committed, Transaction, session_key};
use std::sync::Arc;
use troupe_types::txn::session::{TxnId, TxnOpResult, TxnSettings};

/// A client that calls the coordinator the way a transaction's actor does.
pub(super) struct SessionClient {
    service: KvService,
    txn: Transaction,
    pub(super) id: TxnId,
}

impl SessionClient {
    pub(super) async fn begin(world: &World, settings: TxnSettings) -> Self {
        Self::through(world.service(), settings).await
    }

    pub(super) async fn through(service: KvService, settings: TxnSettings) -> Self {
        let mut txn = service.coordinator.begin(settings, &options(&service, 5000)).await.unwrap();
        let id = TxnId { store: StoreId(1), start_ts: txn.start_ts, nonce: 1 };
        txn.primary = Some(session_key(&id));
        Self { service, txn, id }
    }

    pub(super) async fn ops(&mut self, ops: Vec<TxnOp>) -> Result<Vec<TxnOpResult>, ServiceError> {
        self.ops_within(ops, 5000).await
    }

    pub(super) async fn ops_within(
        &mut self,
        ops: Vec<TxnOp>,
        ms: u64,
    ) -> Result<Vec<TxnOpResult>, ServiceError> {
        let o = options(&self.service, ms);
        self.service.coordinator.run_session_steps(&mut self.txn, &ops, &o).await
    }

    /// Rolls back the transaction as its actor would.
    pub(super) async fn roll_back(self) {
        self.service.coordinator.clean_up(Cleanup::all_locks(&self.txn));
        world::run_until_idle().await;
    }

    /// Limits the size of the write buffer and of the read set.
    pub(super) fn limit(&mut self, bytes: usize) {
        self.txn.size_limit = bytes;
    }

    /// Charges the memory held between requests to `memory`.
    pub(super) fn charge_to(&mut self, memory: &Arc<MemoryLimit>) {
        self.txn.share = Some(memory.share());
    }

    pub(super) async fn commit(&mut self) -> Result<Committed, ServiceError> {
        let o = options(&self.service, 5000);
        let finished =
            self.service.coordinator.commit_session(&mut self.txn, &self.id, None, &o).await;
        self.service.coordinator.clean_up(finished.cleanup);
        finished.outcome
    }
}

/// Commits `then` immediately, as another client.
pub(super) async fn meanwhile(world: &World, then: Vec<TxnOp>) {
    let service = world.service();
    let request = OneShot { then, ..OneShot::default() };
    service.txn_once(request, &options(&service, 5000)).await.unwrap();
    world::run_until_idle().await;
}

pub(super) fn scan(from: &str, to: &str, limit: u32, reverse: bool) -> TxnOp {
    TxnOp::Scan { range: KeyRange::new(k(from), k(to)), limit, reverse, keys_only: false }
}

pub(super) fn text(result: &TxnOpResult) -> Vec<String> {
    let text = |row: &troupe_types::txn::TxnRow| String::from_utf8(row.value.to_vec()).unwrap();
    match result {
        TxnOpResult::Done => Vec::new(),
        TxnOpResult::Value(row) => row.iter().map(text).collect(),
        TxnOpResult::Rows { rows, .. } | TxnOpResult::Taken { rows, .. } => {
            rows.iter().map(text).collect()
        }
    }
}
