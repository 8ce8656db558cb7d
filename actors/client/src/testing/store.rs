//! A Store without Raft or actors: the real commands, run one at a time on an in-memory engine.
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Mutex;
use troupe_storage::apply::ApplyBatch;
use troupe_storage::engine::memory::MemoryEngine;
use troupe_storage::engine::{Durability, KvEngine, WriteBatch};
use troupe_storage::txn::{TxnContext, execute};
use troupe_storage::{apply, gc, read};
use troupe_types::changes::{HistoryRead, HistoryReply};
use troupe_types::command::{RawChange, RawRow};
use troupe_types::pd::RegionRoute;
use troupe_types::txn::{LockInfo, TxnCommand, TxnError, TxnResult};
use troupe_types::{
    Key, KeyRange, Moment, Peer, ReadCommand, ReadReply, Region, Timestamp, UnixMillis,
    WriteCommand, WriteReply,
};

/// The data of all Regions. A test's `RegionService` adds routing and failures on top.
#[derive(Default)]
pub struct MemoryStore {
    engine: MemoryEngine,
    /// The largest timestamp read at.
    max_ts: Mutex<Timestamp>,
    gc_safe_point: Mutex<Timestamp>,
}

impl MemoryStore {
    /// Serves a read. Raw values that have expired by `now` are absent.
    pub fn read(&self, command: &ReadCommand, now: UnixMillis) -> ReadReply {
        let mut max_ts = self.max_ts.lock().unwrap();
        if let Some(view) = command.view().filter(|view| view.ts != Timestamp::MAX) {
            *max_ts = view.ts.max(*max_ts);
        }
        let snapshot = &*self.engine.snapshot();
        match command {
            ReadCommand::Query(task) => troupe_coprocessor::task::Coprocessor::default()
                .run(snapshot, None, task, &|| Moment(0))
                .unwrap(),
            _ => read::read(snapshot, command, now).unwrap(),
        }
    }

    /// Serves a read of the history.
    pub fn history(&self, read: &HistoryRead) -> HistoryReply {
        let mut max_ts = self.max_ts.lock().unwrap();
        *max_ts = read.view.ts.max(*max_ts);
        troupe_storage::changes::read(&*self.engine.snapshot(), read, None).unwrap()
    }

    /// Applies a write.
    pub fn write(&self, command: &WriteCommand) -> WriteReply {
        let snapshot = || self.engine.snapshot();
        let mut batch = ApplyBatch::new(&snapshot);
        let reply = batch.apply(command).unwrap();
        self.engine.write(batch.finish(), Durability::Buffered).unwrap();
        reply
    }

    /// Executes a transaction command. Instead of waiting for a lock, it fails with that lock.
    pub fn execute(&self, command: &TxnCommand) -> TxnResult {
        if let TxnCommand::ResolveLocks { range, txns } = command {
            return self.resolve(range, txns);
        }
        let max_ts = self.max_ts.lock().unwrap();
        let snapshot = self.engine.snapshot();
        let context = TxnContext {
            snapshot: &*snapshot,
            memory: &BTreeMap::new(),
            max_ts: *max_ts,
            may_remember: false,
            gc_safe_point: *self.gc_safe_point.lock().unwrap(),
        };
        let done = execute(command, &context).unwrap();
        let changes = done.changes.iter().map(apply::txn_modify).collect();
        self.engine.write(WriteBatch { changes }, Durability::Buffered).unwrap();
        done.result.unwrap_or_else(|| Err(TxnError::Locked(done.waits_for.unwrap())))
    }

    /// Resolves locks key by key, as the scheduler does.
    fn resolve(&self, range: &KeyRange, txns: &[(Timestamp, Timestamp)]) -> TxnResult {
        let locks = self.locks();
        for (start_ts, commit_ts) in txns {
            let keys = locks.iter().filter(|lock| lock.start_ts == *start_ts);
            let keys = keys.map(|lock| lock.key.clone()).filter(|key| range.contains(key));
            let (keys, start_ts, commit_ts) = (keys.collect(), *start_ts, *commit_ts);
            self.execute(&TxnCommand::ResolveKeys { keys, start_ts, commit_ts })?;
        }
        Ok(troupe_types::txn::TxnReply::Done)
    }

    /// Removes the versions that no read at or above `safe_point` can see.
    pub fn collect_garbage(&self, safe_point: Timestamp) {
        *self.gc_safe_point.lock().unwrap() = safe_point;
        let range = KeyRange::txn_space().data_range();
        let found = gc::find(&*self.engine.snapshot(), &range, safe_point, usize::MAX).unwrap();
        let changes = found.garbage.into_iter().flatten().collect();
        self.engine.write(WriteBatch { changes }, Durability::Buffered).unwrap();
    }

    /// Stores a raw value that never expires.
    pub fn put_raw(&self, key: Key, value: impl Into<Bytes>) {
        let change = RawChange::Put { value: value.into(), expires_at: None };
        self.write(&WriteCommand::RawWrite { changes: vec![(key, change)] });
    }

    /// Returns all raw values, including expired ones.
    pub fn raw_rows(&self) -> BTreeMap<Key, Bytes> {
        let (range, limit, max_bytes) = (KeyRange::raw_space(), u32::MAX, u64::MAX);
        let scan =
            ReadCommand::RawScan { range, limit, max_bytes, reverse: false, keys_only: false };
        match self.read(&scan, UnixMillis(0)) {
            ReadReply::Rows { rows, rest: None } => {
                rows.into_iter().map(|RawRow { key, value, .. }| (key, value)).collect()
            }
            other => panic!("{other:?}"),
        }
    }

    /// Returns the first thousand stored locks.
    pub fn locks(&self) -> Vec<LockInfo> {
        let (range, max_ts) = (KeyRange::txn_space(), Timestamp::MAX);
        match self.read(&ReadCommand::ScanLocks { range, max_ts, limit: 1000 }, UnixMillis(0)) {
            ReadReply::Locks { locks, .. } => locks,
            other => panic!("{other:?}"),
        }
    }
}

/// Returns the route that PD reports for a Region whose replicas are all healthy.
#[must_use]
pub fn route(region: Region, leader: Option<Peer>) -> RegionRoute {
    let (down, without_room, pending) = (Vec::new(), Vec::new(), Vec::new());
    RegionRoute {
        region,
        leader,
        down,
        without_room,
        pending,
        approximate_bytes: 0,
        approximate_keys: 0,
        load: Default::default(),
    }
}
