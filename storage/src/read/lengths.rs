//! Caches the lengths of values that were too large for a read.
//!
//! A small read of a large value returns only its length, and the client retries once it has enough
//! memory. If none is available, it gives up and starts over, as do other clients. The length is
//! cached for a few seconds so that these attempts do not each read the value again.
//!
//! In the transactional key space, a cached length applies only to the version that was read. Raw
//! values have no versions, so a reader may have to reserve memory for a value that has since been
//! replaced by a shorter one. Only small reads use the cache, because they retry with more memory.
use super::read;
use crate::engine::KvSnapshot;
use crate::error::StorageError;
use parking_lot::{Mutex, MutexGuard};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::mem::{Discriminant, discriminant};
use troupe_types::command::{SMALL_READ, SMALL_VALUE};
use troupe_types::txn::TxnValue;
use troupe_types::{Key, KeyRange, ReadCommand, ReadReply, Timestamp, UnixMillis};

/// Maximum number of cached lengths.
const CACHE_SLOTS: usize = 256;
/// How long a cached length stays valid.
const CACHE_TTL_MS: u64 = 5_000;

/// A Store's fixed-size cache of value lengths. A new entry evicts the one in its slot.
#[derive(Debug)]
pub struct Lengths(Vec<Mutex<Option<CacheEntry>>>);

/// The cache key: the kind of command and the location of the first value it reads.
type CacheKey = (Discriminant<ReadCommand>, KeyRange);

#[derive(Debug)]
struct CacheEntry {
    cache_key: CacheKey,
    version: Timestamp,
    bytes: u64,
    since: UnixMillis,
}

impl Default for Lengths {
    fn default() -> Self {
        Self(std::iter::repeat_with(Mutex::default).take(CACHE_SLOTS).collect())
    }
}

impl Lengths {
    /// Like [`read`], but uses the cached length of a value that recently did not fit.
    pub fn read(
        &self,
        snapshot: &dyn KvSnapshot,
        command: &ReadCommand,
        now: UnixMillis,
    ) -> Result<ReadReply, StorageError> {
        let Some((first, room)) = first_of(command) else { return read(snapshot, command, now) };
        let cache_key = (discriminant(command), first);
        if let Some((version, bytes)) = self.known(&cache_key, now)
            && bytes > room
            && room <= SMALL_READ
            && version_of(snapshot, command, now)? == Some(version)
        {
            return Ok(ReadReply::TooLong(bytes));
        }
        let reply = read(snapshot, command, now)?;
        if let ReadReply::TooLong(bytes) = reply
            && let Some(version) = version_of(snapshot, command, now)?
        {
            let mut place = self.place(&cache_key.1);
            // Copy the keys, since they may be slices that keep the entire request alive.
            let [start, end] =
                [cache_key.1.start, cache_key.1.end].map(|key| Key::copy_from_slice(&key));
            let cache_key = (cache_key.0, KeyRange::new(start, end));
            *place = Some(CacheEntry { cache_key, version, bytes, since: now });
        }
        Ok(reply)
    }

    /// Returns the cached version and length, if still valid.
    fn known(&self, cache_key: &CacheKey, now: UnixMillis) -> Option<(Timestamp, u64)> {
        let place = self.place(&cache_key.1);
        let known = place.as_ref().filter(|known| known.cache_key == *cache_key)?;
        let age = now.get().checked_sub(known.since.get())?;
        (age < CACHE_TTL_MS).then_some((known.version, known.bytes))
    }

    fn place(&self, range: &KeyRange) -> MutexGuard<'_, Option<CacheEntry>> {
        let mut hasher = DefaultHasher::new();
        (&range.start, &range.end).hash(&mut hasher);
        let place = hasher.finish() as usize % CACHE_SLOTS;
        self.0[place].lock()
    }
}

/// Returns the location and size limit of the first value that `command` reads.
fn first_of(command: &ReadCommand) -> Option<(KeyRange, u64)> {
    let of_key = |key: &Key| KeyRange::new(key.clone(), Key::new());
    match command {
        ReadCommand::RawGet { keys, max_bytes }
        | ReadCommand::TxnGet { keys, keys_only: false, max_bytes, .. } => {
            Some((of_key(keys.first()?), *max_bytes))
        }
        ReadCommand::History { key, max_bytes, .. } => Some((of_key(key), *max_bytes)),
        ReadCommand::RawScan { range, max_bytes, reverse: false, keys_only: false, .. }
        | ReadCommand::TxnScan { range, max_bytes, reverse: false, keys_only: false, .. } => {
            Some((range.clone(), SMALL_VALUE.max(*max_bytes)))
        }
        _ => None,
    }
}

/// Returns the version of the first value without reading the value itself, or `None` if it is
/// absent or blocked by a lock.
fn version_of(
    snapshot: &dyn KvSnapshot,
    command: &ReadCommand,
    now: UnixMillis,
) -> Result<Option<Timestamp>, StorageError> {
    let mut first = command.clone();
    match &mut first {
        ReadCommand::TxnGet { keys, keys_only, .. } => {
            keys.truncate(1);
            *keys_only = true;
        }
        ReadCommand::TxnScan { limit, keys_only, .. } => (*limit, *keys_only) = (1, true),
        ReadCommand::History { newest, .. } => return Ok(Some(*newest)),
        _ => return Ok(Some(Timestamp::ZERO)),
    }
    Ok(match read(snapshot, &first, now)? {
        ReadReply::TxnValues(values) => match values.first() {
            Some(TxnValue::Row(Some(row))) => Some(row.commit_ts),
            _ => None,
        },
        ReadReply::TxnRows { rows, .. } => rows.first().map(|row| row.commit_ts),
        _ => None,
    })
}
