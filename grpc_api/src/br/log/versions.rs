//! Turns TiKV's entries into rows, although they arrive in any order, on any node, and more than once.
//!
//! TiKV stores each entry under its old timestamp, and leaves the rest to its readers. Troupe commits
//! rows at new timestamps, so a restore keeps *notes*, in the transaction that writes the row:
//!
//! ```text
//! `h` key            ─►  the newest commit so far
//! `v` key start_ts   ─►  a long value that a later record may name
//! `w` key            ─►  nothing; lists the keys that wait for a value
//! ```
//! Take a row that is put at 10 with a long value, and again at 20. If the commit at 20 arrives first,
//! the key waits. The commit at 10 then loses, and the value of 20 writes the row.
use super::{Result, may_pass};
use crate::br::record::{Family, Write, split_version};
use crate::br::table::damaged;
use crate::call::Call;
use crate::view::View;
use bytes::{Buf, Bytes};
use std::cmp::Reverse;
use std::time::Duration;
use troupe_actors::client::kv_service::{CallOptions, ServiceError};
use troupe_types::key::{decode_ordered, txn_key};
use troupe_types::txn::TxnRow;
use troupe_types::txn::session::{Comparison, Condition, OneShot, TxnCompare, TxnOp};
use troupe_types::{Code, Key, KeyRange, Moment, Timestamp};

/// Starts the notes, in the keyspace of the restore. TiDB's keys start with `m` or `t`.
const NOTES: &[u8] = b"\xfftroupe/restore/";
/// The limits of one transaction. A commit record does not tell its value's size, so the first is small.
const FIRST_ENTRIES: usize = 64;
const MAX_ENTRIES: usize = 1024;
const MAX_BYTES: usize = 1 << 20;
const RETRY_PAUSE: Duration = Duration::from_millis(200);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// As clients see it.
    pub(super) key: Bytes,
    /// When a value's transaction started, or when a record's committed.
    pub(super) ts: u64,
    pub(super) content: Content,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Content {
    Value(Bytes),
    /// A commit record with a short value, or of a deletion.
    Whole(Option<Bytes>),
    /// A commit record whose value has this start timestamp.
    Reference(u64),
}

impl Entry {
    /// Returns `None` for an entry that changes no row.
    pub(super) fn parse(family: Family, version: &[u8], value: &[u8]) -> Result<Option<Self>> {
        let parsed = split_version(version).and_then(|(encoded, ts)| {
            decode_ordered(encoded).filter(|it| it.1 == encoded.len()).map(|it| (it.0, ts))
        });
        let (key, ts) =
            parsed.ok_or_else(|| damaged("a key is not a transactional key of TiKV"))?;
        let content = match family {
            // TiKV logs a repeated prewrite without its value.
            _ if value.is_empty() => return Ok(None),
            Family::Default => Content::Value(Bytes::copy_from_slice(value)),
            Family::Write => match Write::decode(value)? {
                Some((Write::Short(value), _)) => {
                    Content::Whole(Some(Bytes::copy_from_slice(value)))
                }
                Some((Write::Delete, _)) => Content::Whole(None),
                Some((Write::Long, start_ts)) => Content::Reference(start_ts),
                None => return Ok(None),
            },
        };
        Ok(Some(Self { key, ts, content }))
    }

    pub(super) fn bytes(&self) -> usize {
        let value = match &self.content {
            Content::Value(value) | Content::Whole(Some(value)) => value.len(),
            Content::Whole(None) | Content::Reference(_) => 0,
        };
        size_of::<Self>() + self.key.len() + value
    }
}

/// Sorts entries of one column family, and drops repeats and the commits that newer ones hide.
pub(super) fn condense(entries: &mut Vec<Entry>) {
    // Among equals, the last to arrive comes first.
    entries.reverse();
    entries.sort_by(|a, b| (&a.key, Reverse(a.ts)).cmp(&(&b.key, Reverse(b.ts))));
    entries.dedup_by(|next, kept| {
        next.key == kept.key && (next.ts == kept.ts || !matches!(kept.content, Content::Value(_)))
    });
}

/// The newest commit of a key so far.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Head {
    commit_ts: u64,
    /// Names its long value. 0 if it has none.
    start_ts: u64,
    /// Whether that value has yet to arrive.
    is_waiting: bool,
}

impl Head {
    fn encode(self) -> Bytes {
        let mut note = [self.commit_ts, self.start_ts].map(u64::to_be_bytes).concat();
        note.push(self.is_waiting.into());
        note.into()
    }

    fn decode(mut note: &[u8]) -> Self {
        let mut ts = || note.try_get_u64().unwrap_or(0);
        Self { commit_ts: ts(), start_ts: ts(), is_waiting: note == [1] }
    }
}

/// The keys of one keyspace's rows and notes.
#[derive(Clone, Copy)]
pub(super) struct Notes(pub(super) View);

impl Notes {
    fn key(self, parts: &[&[u8]]) -> Key {
        txn_key(self.0.keyspace, &[NOTES, &parts.concat()].concat())
    }

    pub(super) fn all(self) -> KeyRange {
        KeyRange::prefix(&self.key(&[]))
    }

    /// Returns the start of the notes of all keys that wait for a value.
    pub(super) fn waiting(self) -> Key {
        self.key(&[b"w"])
    }

    pub(super) fn head(self, entry: &Entry) -> Key {
        self.key(&[b"h", &entry.key])
    }

    /// Returns the note with the value that `entry` refers to.
    pub(super) fn needed(self, entry: &Entry) -> Option<Key> {
        let Content::Reference(start_ts) = entry.content else { return None };
        Some(self.value(entry, start_ts))
    }

    fn value(self, entry: &Entry, start_ts: u64) -> Key {
        self.key(&[b"v", &entry.key, &start_ts.to_be_bytes()])
    }

    /// Adds `entry` to `txn`, which then fails if its `head` or its `needed` value has changed. Pure.
    pub(super) fn plan(
        self,
        entry: &Entry,
        head: Option<&TxnRow>,
        needed: Option<&TxnRow>,
        txn: &mut OneShot,
    ) {
        let put = |key, value| TxnOp::Put { key, value, ttl_ms: None };
        let known = head.map_or(Head::default(), |it| Head::decode(&it.value));
        let unchanged = TxnCompare {
            key: self.head(entry),
            condition: Condition::Version(
                Comparison::Eq,
                head.map_or(Timestamp::ZERO, |it| it.commit_ts),
            ),
        };
        let (row, waiting) = (self.0.stored(entry.key.clone()), self.key(&[b"w", &entry.key]));
        let commit = |start_ts, is_waiting| Head { commit_ts: entry.ts, start_ts, is_waiting };
        let (next, change) = match (&entry.content, needed) {
            // It gets no note, because the largest value fits in a transaction only once.
            (Content::Value(value), _) if entry.ts == known.start_ts => {
                (Head { is_waiting: false, ..known }, put(row, value.clone()))
            }
            (Content::Value(value), _) => {
                txn.then.push(put(self.value(entry, entry.ts), value.clone()));
                return txn.conditions.push(unchanged);
            }
            // An equal commit wins, because BR gives all versions of the schema one timestamp.
            _ if entry.ts < known.commit_ts => return,
            (Content::Whole(Some(value)), _) => (commit(0, false), put(row, value.clone())),
            (Content::Whole(None), _) => (commit(0, false), TxnOp::Delete { key: row }),
            // A repeat must not wait for a value that has gone straight to the row.
            (Content::Reference(start_ts), _) if commit(*start_ts, known.is_waiting) == known => {
                return;
            }
            (Content::Reference(start_ts), Some(found)) => {
                (commit(*start_ts, false), put(row, found.value.clone()))
            }
            (Content::Reference(start_ts), None) => {
                let key = self.value(entry, *start_ts);
                txn.conditions.push(TxnCompare { key, condition: Condition::Exists(false) });
                (commit(*start_ts, true), put(waiting.clone(), Bytes::new()))
            }
        };
        txn.conditions.push(unchanged);
        txn.then.extend([put(self.head(entry), next.encode()), change]);
        if known.is_waiting && !next.is_waiting {
            txn.then.push(TxnOp::Delete { key: waiting });
        }
    }
}

/// Applies [condensed](condense) entries. It stops at `deadline`, and after failing for `patience`.
pub(super) async fn apply(
    call: &Call,
    mut entries: &[Entry],
    (deadline, patience): (Moment, Duration),
) -> Result<()> {
    let (env, limits) = (call.shared().env(), &call.shared().parts.config.limits);
    let (mut count, mut worked_at) = (FIRST_ENTRIES, env.now());
    while !entries.is_empty() {
        call.client.check_admin()?;
        let options = CallOptions {
            deadline: env.now().after(limits.deadline_max).min(deadline),
            memory: call.options.memory.sibling(),
            ..call.options.clone()
        };
        count = count.min(entries.len());
        match commit_first(call, &entries[..count], &options).await {
            Ok(done) => {
                (entries, worked_at) = (&entries[done..], env.now());
                count = if done < count { done } else { MAX_ENTRIES.min(2 * count) };
            }
            Err(error) if error.code == Code::TooLarge && count > 1 => count /= 2,
            Err(error)
                if may_pass(&error) && env.now() < deadline.min(worked_at.after(patience)) =>
            {
                count = count.div_ceil(2);
                env.spawner.sleep(RETRY_PAUSE).await;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Applies as many of `entries` as fit in a transaction, and returns their number.
async fn commit_first(call: &Call, entries: &[Entry], options: &CallOptions) -> Result<usize> {
    let notes = Notes(call.view());
    let heads = entries.iter().map(|it| notes.head(it));
    let keys = heads.chain(entries.iter().filter_map(|it| notes.needed(it))).collect();
    let (rows, _) = call.service().txn_batch_get(keys, None, options).await?;
    let (heads, values) = rows.split_at(entries.len());
    let (mut values, mut txn, mut done, mut bytes) = (values.iter(), OneShot::default(), 0, 0);
    while done < entries.len() && bytes < MAX_BYTES {
        let entry = &entries[done];
        let is_reference = matches!(entry.content, Content::Reference(_));
        let needed = if is_reference { values.next().and_then(Option::as_ref) } else { None };
        notes.plan(entry, heads[done].as_ref(), needed, &mut txn);
        (done, bytes) = (done + 1, bytes + entry.bytes() + needed.map_or(0, |it| it.value.len()));
    }
    if txn.then.is_empty() || call.service().txn_once(txn, options).await?.succeeded {
        return Ok(done);
    }
    Err(ServiceError::new(Code::WriteConflict, "another call has restored the same keys"))
}
