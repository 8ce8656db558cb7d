//! The fake cluster's Store: runs the real commands serially on an in-memory engine.
use std::collections::BTreeMap;
use std::sync::Mutex;
use troupe_actors::env::Clock;
use troupe_actors::real_env::SystemClock;
use troupe_storage::apply::{ApplyBatch, txn_modify};
use troupe_storage::engine::memory::MemoryEngine;
use troupe_storage::engine::{Durability, KvEngine, WriteBatch};
use troupe_storage::read::read;
use troupe_storage::txn::{TxnContext, execute};
use troupe_types::command::{RawChange, RawRow};
use troupe_types::key::raw_key;
use troupe_types::request::RegionResult;
use troupe_types::txn::{TxnCommand, TxnError, TxnResult};
use troupe_types::{
    KeyRange, ReadCommand, ReadReply, RegionError, Timestamp, UnixMillis, WriteCommand, WriteReply,
};

/// A hook that sees each transaction command first. If it returns a result, the command is skipped.
pub type CommandHook = Box<dyn FnMut(&FakeStore, &TxnCommand) -> Option<RegionResult> + Send>;

/// The data of both key spaces.
#[derive(Default)]
pub struct FakeStore {
    engine: MemoryEngine,
    /// The highest read timestamp. Its lock also serialises commands.
    max_ts: Mutex<Timestamp>,
    /// The error to inject for every transaction command.
    pub refuse: Mutex<Option<RegionError>>,
    /// Runs before each transaction command.
    pub instead: Mutex<Option<CommandHook>>,
}

impl FakeStore {
    pub fn read(&self, command: &ReadCommand) -> ReadReply {
        let mut max_ts = self.max_ts.lock().unwrap();
        if let Some(view) = command.view().filter(|view| view.ts != Timestamp::MAX) {
            *max_ts = view.ts.max(*max_ts);
        }
        read(&*self.engine.snapshot(), command, SystemClock.unix()).unwrap()
    }

    pub fn write(&self, command: &WriteCommand) -> WriteReply {
        let _serial = self.max_ts.lock().unwrap();
        let base = || self.engine.snapshot();
        let mut batch = ApplyBatch::new(&base);
        let reply = batch.apply(command).unwrap();
        self.engine.write(batch.finish(), Durability::Buffered).unwrap();
        reply
    }

    /// Writes a raw row, bypassing the gateway.
    pub fn put_raw(&self, user_key: &str, value: &str, expires_at: Option<UnixMillis>) {
        let put = RawChange::Put { value: value.to_owned().into(), expires_at };
        self.write(&WriteCommand::RawWrite {
            changes: vec![(raw_key(0, user_key.as_bytes()), put)],
        });
    }

    /// Returns all live rows of the raw space.
    pub fn raw_rows(&self) -> Vec<RawRow> {
        let (range, limit, max_bytes) = (KeyRange::raw_space(), u32::MAX, u64::MAX);
        let all =
            ReadCommand::RawScan { range, limit, max_bytes, reverse: false, keys_only: false };
        match self.read(&all) {
            ReadReply::Rows { rows, rest: None } => rows,
            other => panic!("{other:?}"),
        }
    }

    /// Runs the hook and returns its replacement result, if any.
    pub fn instead_of(&self, command: &TxnCommand) -> Option<RegionResult> {
        let mut instead = self.instead.lock().unwrap().take()?;
        let answer = instead(self, command);
        self.instead.lock().unwrap().get_or_insert(instead);
        answer
    }

    /// Returns the number of stored locks.
    pub fn locks(&self) -> usize {
        let (range, max_ts) = (KeyRange::txn_space(), Timestamp::MAX);
        let all = ReadCommand::ScanLocks { range, max_ts, limit: 1000 };
        match self.read(&all) {
            ReadReply::Locks { locks, .. } => locks.len(),
            other => panic!("{other:?}"),
        }
    }

    /// Executes a transaction command without waiting for locks.
    pub fn execute(&self, command: &TxnCommand) -> TxnResult {
        let max_ts = self.max_ts.lock().unwrap();
        let snapshot = self.engine.snapshot();
        let context = TxnContext {
            snapshot: &*snapshot,
            memory: &BTreeMap::new(),
            max_ts: *max_ts,
            may_remember: false,
            gc_safe_point: Timestamp::ZERO,
        };
        let executed = execute(command, &context).unwrap();
        let changes = executed.changes.iter().map(txn_modify).collect();
        self.engine.write(WriteBatch { changes }, Durability::Buffered).unwrap();
        match (executed.result, executed.waits_for) {
            (Some(result), _) => result,
            (None, Some(lock)) => Err(TxnError::Locked(lock)),
            (None, None) => panic!("a command with no result must be waiting for a lock"),
        }
    }
}
