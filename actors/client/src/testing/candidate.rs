//! A candidate in an application's leader election.
use crate::CallOptions;
use crate::kv_service::KvService;
use crate::transactions::coordinator::{Cleanup, session_key};
use std::time::Duration;
use troupe_types::StoreId;
use troupe_types::key::txn_key;
use troupe_types::txn::session::{TxnId, TxnMode, TxnOp, TxnSettings};

/// A client that locks the leader key to check whether there is a leader.
#[derive(Clone, Copy, Debug)]
pub struct Candidate {
    pub lock_wait_ms: u64,
    /// Whether it also writes another key while holding the lock.
    pub takes_notes: bool,
    /// How long it holds the lock.
    pub holds: Duration,
}

impl Candidate {
    /// Locks the key `leader` once, as a session on Store 1 would.
    pub async fn look(self, service: &KvService, number: u64, o: &CallOptions) {
        let lock_wait_ms = Some(self.lock_wait_ms);
        let settings =
            TxnSettings { mode: TxnMode::Pessimistic, lock_wait_ms, ..TxnSettings::default() };
        let mut txn = service.coordinator.begin(settings, o).await.unwrap();
        let id = TxnId { store: StoreId(1), start_ts: txn.start_ts, nonce: number };
        txn.primary = Some(session_key(&id));
        let look = TxnOp::Get { key: txn_key(0, b"leader"), for_update: true, keys_only: false };
        let is_locked = service.coordinator.run_session_steps(&mut txn, &[look], o).await.is_ok();
        tokio::time::sleep(self.holds).await;
        if self.takes_notes && is_locked {
            let key = txn_key(0, format!("note/{number}").as_bytes());
            let note = TxnOp::Put { key, value: "1".into(), ttl_ms: None };
            service.coordinator.run_session_steps(&mut txn, &[note], o).await.unwrap();
            service
                .coordinator
                .clean_up(service.coordinator.commit_session(&mut txn, &id, None, o).await.cleanup);
        } else {
            service.coordinator.clean_up(Cleanup::all_locks(&txn));
        }
    }
}
