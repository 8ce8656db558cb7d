//! The state that a snapshot read carries from one attempt to the next.
use super::TxnOutcome;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use troupe_types::Timestamp;
use troupe_types::txn::{ReadIsolation, ReadView};

/// A read's settings, and what it has learned about locks so far.
#[derive(Clone, Debug)]
pub(crate) struct ReadContext {
    view: ReadView,
    /// Omit values from point reads.
    pub(crate) keys_only: bool,
    /// Maximum total size of the values of point reads.
    pub(crate) max_bytes: u64,
    /// Number of times that the read has backed off.
    pub(super) waits: u32,
    /// The read has skipped a lock that may hide a commit.
    pub(crate) skipped_lock: bool,
    /// After this many waits, the read fails with any lock that the client [can resolve](super::can_resolve).
    pub(crate) max_waits: u32,
    /// The live transactions that the read has pushed or has stopped waiting for, by start timestamp.
    /// Clones share them. Only a read that continues after a lock has failed it needs this.
    pub(super) live: Option<Arc<Mutex<BTreeMap<Timestamp, TxnOutcome>>>>,
}

impl ReadContext {
    pub(crate) fn new(ts: Timestamp, max_bytes: u64) -> Self {
        Self {
            view: ReadView::at(ts),
            keys_only: false,
            max_bytes,
            waits: 0,
            skipped_lock: false,
            max_waits: u32::MAX,
            live: None,
        }
    }

    /// Returns the read timestamp.
    pub(crate) fn ts(&self) -> Timestamp {
        self.view.ts
    }

    /// Returns how often the read has waited for a lock.
    pub(crate) fn waits(&self) -> u32 {
        self.waits
    }

    /// Returns the view to send with a read command.
    pub(crate) fn view(&self) -> ReadView {
        self.view.clone()
    }

    /// Ignores the locks of the transaction that started at `start_ts`.
    pub(crate) fn bypassing(mut self, start_ts: Timestamp) -> Self {
        self.view.bypass.push(start_ts);
        self
    }

    /// Sets [`Self::max_waits`], and remembers live transactions from one key to the next.
    pub(crate) fn waiting_at_most(self, max_waits: u32) -> Self {
        Self { max_waits, live: Some(Arc::default()), ..self }
    }

    /// Reads only committed data and never waits for locks.
    pub(crate) fn read_committed(mut self) -> Self {
        self.view.isolation = ReadIsolation::ReadCommitted;
        self
    }

    pub(crate) fn is_read_committed(&self) -> bool {
        self.view.isolation == ReadIsolation::ReadCommitted
    }

    /// Merges in what another read at the same timestamp has learned.
    pub(crate) fn learn(&mut self, other: &Self) {
        other.view.bypass.iter().for_each(|start_ts| self.bypass(*start_ts));
        self.waits = self.waits.max(other.waits);
        self.skipped_lock |= other.skipped_lock;
    }

    pub(super) fn bypass(&mut self, start_ts: Timestamp) {
        if !self.view.bypass.contains(&start_ts) {
            self.view.bypass.push(start_ts);
        }
    }
}
