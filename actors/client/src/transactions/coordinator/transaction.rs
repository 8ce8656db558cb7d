//! The state of a transaction between its steps.
use super::core::buffer::WriteBuffer;
use super::core::key_set::KeySet;
use super::core::read_set::{ReadSet, SnapshotReads};
use super::records::RecordPlace;
use crate::memory::MemoryShare;
use crate::{CallOptions, ServiceError};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;
use troupe_types::pd::homes::Homes;
use troupe_types::txn::session::{DEFAULT_LOCK_WAIT_MS, TxnIsolation, TxnMode, TxnSettings};
use troupe_types::txn::{LockInfo, TxnRow};
use troupe_types::{Code, Key, Moment, Timestamp, UnixMillis, to_millis};

/// Maximum size of a one-shot transaction's writes, and of its read set. Gateways impose a lower
/// limit on writes.
const MAX_BYTES: usize = 128 << 20;

/// Prefetched committed rows, by key.
pub(super) type Prefetched = BTreeMap<Key, Option<TxnRow>>;

/// The state of a transaction between its steps.
#[derive(Clone, Debug)]
pub(crate) struct Transaction {
    pub(crate) settings: TxnSettings,
    pub(crate) start_ts: Timestamp,
    /// The timestamp at which locked keys are read. Equals `start_ts` until the first lock.
    pub(crate) for_update_ts: Timestamp,
    /// The local time at which `start_ts` was requested, less `lag_ms`.
    pub(crate) began: Moment,
    /// `start_ts` is from the node's [lane](crate::lane).
    pub(crate) is_in_lane: bool,
    /// How far such a timestamp was behind PD's clock. TTLs count from the present.
    pub(crate) lag_ms: u64,
    pub(crate) buffer: WriteBuffer,
    /// Maximum size of the write buffer, and of the read set.
    pub(crate) size_limit: usize,
    /// Memory held between requests. `None` for a one-shot transaction, which uses its request's.
    pub(crate) share: Option<Arc<MemoryShare>>,
    /// Size of the current request.
    pub(crate) request_bytes: usize,
    /// The memory that a one-shot request came with. It keeps that, because it might not get it back.
    pub(crate) admitted_bytes: u64,
    /// For a one-shot transaction, tracks whether the client is still waiting.
    pub(crate) caller: Option<Weak<()>>,
    /// The ticket whose turn this attempt uses.
    pub(crate) ticket: Option<Timestamp>,
    /// Set if the request can get in line for a locked key: how long its prewrite polls the lock first.
    pub(crate) poll_time: Option<Duration>,
    /// Reads to validate at the commit: all reads of a serializable transaction; otherwise only conditions on
    /// values with a time to live.
    pub(crate) reads: ReadSet,
    /// A condition read a value with a TTL, which must still exist at commit.
    pub(crate) has_expiring_condition: bool,
    /// Total size of the rows read by the current request.
    pub(crate) bytes_read: u64,
    /// Maximum size of the response to the current request.
    pub(crate) max_reply_bytes: u64,
    /// Remaining byte budget for taken rows.
    pub(crate) take_bytes: u64,
    /// Keys that a pessimistic transaction read without a lock.
    pub(crate) snapshot_reads: SnapshotReads,
    /// The `for_update_ts` of each lock. A mismatch at commit means that the lock was lost and then
    /// reacquired by a late duplicate request, so other transactions may have committed in between.
    pub(crate) locked: BTreeMap<Key, Timestamp>,
    /// The keys in `locked`, plus those whose lock request has an unknown outcome.
    pub(crate) may_be_locked: KeySet,
    /// A lock request went unanswered. It may still arrive, even if a later request got the lock.
    pub(crate) may_lock_late: bool,
    /// Keys that the current request has locked or tried to lock.
    pub(crate) newly_locked: Vec<Key>,
    /// When the primary lock's TTL was last set.
    pub(crate) last_heartbeat: Moment,
    /// The key that decides the outcome, once chosen.
    pub(crate) primary: Option<Key>,
    /// The id of the index that this transaction helps to build.
    pub(crate) fills: Option<u64>,
    /// The homes as of the transaction's start, if there are any and it may write.
    pub(crate) homes: Option<Arc<Homes>>,
    /// Where its idempotency record is. The commit checks that this is still right.
    pub(crate) record_place: Option<RecordPlace>,
}

impl Transaction {
    pub(crate) fn new(settings: TxnSettings, start_ts: Timestamp, began: Moment) -> Self {
        Self {
            settings,
            start_ts,
            for_update_ts: start_ts,
            began,
            is_in_lane: false,
            lag_ms: 0,
            buffer: WriteBuffer::default(),
            size_limit: MAX_BYTES,
            share: None,
            request_bytes: 0,
            admitted_bytes: 0,
            caller: None,
            ticket: None,
            poll_time: None,
            reads: ReadSet::default(),
            has_expiring_condition: false,
            bytes_read: 0,
            max_reply_bytes: u64::MAX,
            take_bytes: u64::MAX,
            snapshot_reads: SnapshotReads::default(),
            locked: BTreeMap::new(),
            may_be_locked: KeySet::default(),
            may_lock_late: false,
            newly_locked: Vec::new(),
            last_heartbeat: began,
            primary: None,
            fills: None,
            homes: None,
            record_place: None,
        }
    }

    pub(super) fn is_pessimistic(&self) -> bool {
        self.settings.mode == TxnMode::Pessimistic
    }

    pub(super) fn is_serializable(&self) -> bool {
        self.settings.isolation == TxnIsolation::Serializable
    }

    /// Returns whether the client has stopped waiting.
    pub(super) fn is_abandoned(&self) -> bool {
        self.caller.as_ref().is_some_and(|caller| caller.strong_count() == 0)
    }

    /// Returns whether a prewrite that met the lock `before` should get in line without examining `lock`.
    /// By the time a distant node has done that, a busy key has its next lock.
    pub(super) fn should_line_up(
        &self,
        before: Option<&LockInfo>,
        lock: &LockInfo,
        waited: Duration,
    ) -> bool {
        let Some(poll_time) = self.poll_time else { return false };
        let has_changed_hands =
            before.is_some_and(|it| it.key == lock.key && it.start_ts != lock.start_ts);
        let may_wait_longer = to_millis(poll_time) < self.lock_wait_ms();
        has_changed_hands || (self.ticket.is_none() && may_wait_longer && waited >= poll_time)
    }

    /// Returns the lock wait timeout.
    pub(super) fn lock_wait_ms(&self) -> u64 {
        self.settings.lock_wait_ms.unwrap_or(DEFAULT_LOCK_WAIT_MS)
    }

    /// See [`ttl_from`].
    pub(super) fn ttl_from(&self, now: Moment, ttl_ms: u64) -> u64 {
        ttl_from(self.began, now, ttl_ms)
    }

    /// Returns whether reads must be validated at commit.
    pub(super) fn needs_validation(&self) -> bool {
        self.is_serializable() || self.reads.has_expiring() || self.binds_keys()
    }

    /// Returns whether the transaction holds locks before its prewrite.
    pub(super) fn locks_early(&self) -> bool {
        self.is_pessimistic() || !self.locked.is_empty()
    }

    /// Returns the expiry time of a value that lives for `ttl_ms` from `now`.
    pub(super) fn expiry(&self, now: Moment, ttl_ms: Option<u64>) -> Option<UnixMillis> {
        let from_begin = ttl_ms.map(|ttl_ms| self.ttl_from(now, ttl_ms));
        from_begin.map(|ms| UnixMillis(self.start_ts.physical_ms().saturating_add(ms)))
    }

    /// Returns the row for `key` as the transaction sees it, and records any read of committed data.
    pub(super) fn row(&mut self, key: &Key, prefetched: &Prefetched) -> Option<TxnRow> {
        if self.buffer.is_written(key) {
            return self.buffer.row(key);
        }
        let row = prefetched.get(key).cloned().flatten();
        if self.is_pessimistic() && !self.locked.contains_key(key) {
            self.snapshot_reads.add_key(key);
        }
        if self.is_serializable() {
            self.reads.record_point(key.clone(), row.as_ref());
        }
        row
    }

    /// Sets the expiry of `key`. Returns its row without the value, or `None` if the key is absent.
    pub(crate) fn touch(
        &mut self,
        key: &Key,
        prefetched: &Prefetched,
        expires_at: Option<UnixMillis>,
    ) -> Option<TxnRow> {
        let row = self.row(key, prefetched)?;
        if row.expires_at.is_some() && row.commit_ts != Timestamp::ZERO {
            // If the value expires before the commit, it must not be resurrected.
            self.reads.record_point(key.clone(), Some(&row));
        }
        self.buffer.put(key.clone(), row.value, expires_at);
        Some(TxnRow { key: row.key, value: Bytes::new(), commit_ts: Timestamp::ZERO, expires_at })
    }

    /// Keeps the current request's locks on keys that the transaction has read: validation relies on
    /// them if the keys are written later. The other new locks may be released.
    pub(super) fn keep_locks_of_reads(&mut self) {
        let read: BTreeSet<&Key> = self.reads.points().map(|(key, _)| key).collect();
        self.newly_locked.retain(|key| !read.contains(key));
    }

    /// Adds `keys` to those that may be locked, and returns the new ones. Their memory is reserved
    /// first, because a failed request may have to leave them there until the transaction ends.
    pub(super) fn prepare_to_lock(&mut self, keys: &[Key]) -> Result<Vec<Key>, ServiceError> {
        let new: Vec<Key> =
            keys.iter().filter(|key| self.may_be_locked.insert(key)).cloned().collect();
        if let Err(full) = self.resize_share() {
            new.iter().for_each(|key| self.may_be_locked.remove(key));
            return Err(ServiceError::new(Code::ServerBusy, full));
        }
        Ok(new)
    }

    pub(super) fn check_size(&self, options: &CallOptions) -> Result<(), ServiceError> {
        let (written, read, allowed) = (self.buffer.bytes(), self.reads.bytes(), self.size_limit);
        if written > allowed {
            let detail = format!(
                "the transaction writes {written} bytes; the limit is {allowed}: split it up"
            );
            return Err(ServiceError::new(Code::TooLarge, detail));
        }
        if read > allowed {
            let detail = format!(
                "the keys read by this serializable transaction take up {read} bytes, and the \
                 limit is {allowed}; read less, or use \"snapshot\" isolation"
            );
            return Err(ServiceError::new(Code::TooLarge, detail));
        }
        self.reserve_memory(options)
    }

    /// Updates the memory accounting. Rows read are charged to the current request.
    pub(crate) fn reserve_memory(&self, options: &CallOptions) -> Result<(), ServiceError> {
        let bytes = match self.share {
            Some(_) => self.request_bytes,
            // Buffered writes share their memory with the request.
            None => self.buffer.bytes().max(self.request_bytes) + self.reads.bytes(),
        };
        let bytes = self.admitted_bytes.max(bytes as u64 + self.bytes_read);
        self.resize_share()
            .and_then(|()| options.memory.resize(bytes))
            .map_err(|full| ServiceError::new(Code::ServerBusy, full))
    }

    fn resize_share(&self) -> Result<(), String> {
        // The buffer normally holds the locked keys too.
        let bytes = self.buffer.bytes().max(self.may_be_locked.bytes()) + self.reads.bytes();
        self.share.as_ref().map_or(Ok(()), |share| share.resize(bytes as u64))
    }
}

/// Converts a TTL counted from `now` to a lock TTL, which counts from the transaction's start.
pub(super) fn ttl_from(began: Moment, now: Moment, ttl_ms: u64) -> u64 {
    to_millis(now.since(began)).saturating_add(ttl_ms)
}
