//! Translates rows and log entries from format 1. Pure.
//!
//! A log entry's rows are translated like stored ones. Applying and translating therefore give the
//! same result in either order, and replicas that stopped at different entries end up equal.
//! Translated data is recognised by its format byte, and stays as it is.
//!
//! Types that have not changed since format 1 are decoded with today's definitions, which are frozen.
use bytes::Bytes;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::sync::LazyLock;
use troupe_storage::engine::Cf;
use troupe_storage::mvcc::{Lock, WriteRecord};
use troupe_storage::raft_log::{ConfChangeV2, Entry, EntryType, Message};
use troupe_storage::region_state::ReplicaState;
use troupe_types::codec::{self, CodecError};
use troupe_types::command::{EntryPayload, RawChange, RawExpectation, TxnCf, TxnChange};
use troupe_types::key::{COORDINATOR_KEYSPACE, txn_key};
use troupe_types::raft_message::{SnapshotFile, SnapshotManifest};
use troupe_types::txn::session::{SessionError, TxnOpResult};
use troupe_types::{
    Key, KeyRange, LogIndex, Merge, Peer, PeerId, Region, RegionEpoch, RegionId, Term, UnixMillis,
    WriteCommand,
};

pub(super) const OLD_FORMAT: u8 = 1;
const NEW_FORMAT: u8 = 2;

/// The rows whose values are the outcomes of requests with an idempotency key.
pub(super) static OUTCOMES: LazyLock<KeyRange> = LazyLock::new(|| {
    KeyRange::prefix(&txn_key(COORDINATOR_KEYSPACE, b"idempotency/")).data_range()
});

type SystemRows = Vec<(Key, Option<Bytes>)>;

#[derive(Deserialize)]
struct OldRegion(RegionId, KeyRange, RegionEpoch, Vec<Peer>);

#[derive(Deserialize)]
enum OldReplica {
    Uninitialised(PeerId),
    Normal(PeerId, OldRegion),
    Applying(PeerId, (OldRegion, LogIndex, Term, Vec<SnapshotFile>), String),
    Tombstone(PeerId),
    Quarantined(PeerId, OldRegion, String),
}

#[derive(Deserialize)]
enum OldPayload {
    Writes(RegionEpoch, Vec<OldCommand>),
}

#[derive(Deserialize)]
enum OldCommand {
    RawWrite(Vec<(Key, RawChange)>),
    RawCompareAndSwap(Key, RawExpectation, RawChange, UnixMillis),
    RawDeleteRange(KeyRange),
    System(SystemRows, SystemRows),
    Txn(Vec<TxnChange>),
}

/// Returns `stored` if it is translated already, and otherwise what `translate` makes of its body.
fn once(
    stored: &Bytes,
    translate: impl FnOnce(&[u8]) -> Result<Vec<u8>, CodecError>,
) -> Result<Bytes, CodecError> {
    match stored.split_first() {
        Some((&OLD_FORMAT, body)) => translate(body).map(Bytes::from),
        Some((&NEW_FORMAT, _)) => Ok(stored.clone()),
        Some((&found, _)) => Err(CodecError::UnknownFormat { found }),
        None => Err(CodecError::Empty),
    }
}

/// Translates a value whose type has not changed.
fn relabel(stored: &Bytes) -> Result<Bytes, CodecError> {
    once(stored, |body| Ok([&[NEW_FORMAT][..], body].concat()))
}

pub(super) fn decode<T: DeserializeOwned>(mut body: &[u8]) -> Result<T, CodecError> {
    codec::take(&mut body)
}

/// Returns the new value of any row but the Store's identity. Keys do not change.
pub(super) fn row(cf: Cf, key: &[u8], stored: &Bytes) -> Result<Bytes, CodecError> {
    let value =
        |value: &Bytes| if OUTCOMES.contains(key) { outcome(value) } else { Ok(value.clone()) };
    match cf {
        Cf::Raft if key.starts_with(b"R") => {
            once(stored, |body| Ok(codec::encode(&replica(decode(body)?))))
        }
        Cf::Raft => relabel(stored),
        Cf::Default if key.starts_with(b"s/initial/") => {
            once(stored, |body| Ok(codec::encode(&region(decode(body)?))))
        }
        Cf::Default if key.starts_with(b"s") => relabel(stored),
        Cf::Default => value(stored),
        Cf::Lock => once(stored, |body| {
            // The last field, `readers_wait_until`, is new.
            let mut lock: Lock = decode(&[body, &[0][..]].concat())?;
            lock.short_value = lock.short_value.as_ref().map(value).transpose()?;
            Ok(codec::encode(&lock))
        }),
        Cf::Write => once(stored, |body| {
            let mut record: WriteRecord = decode(body)?;
            record.short_value = record.short_value.as_ref().map(value).transpose()?;
            Ok(codec::encode(&record))
        }),
    }
}

/// Builds the coordinator's idempotency record, with no further parts.
fn outcome(stored: &Bytes) -> Result<Bytes, CodecError> {
    once(stored, |body| {
        let (fingerprint, outcome): (u64, (bool, Vec<TxnOpResult>)) = decode(body)?;
        let outcome = Bytes::from(codec::encode(&Ok::<_, SessionError>(outcome)));
        Ok(codec::encode(&(fingerprint, 0_u32, outcome)))
    })
}

fn region(OldRegion(id, range, epoch, peers): OldRegion) -> Region {
    Region { id, range, epoch, peers, merge: Merge::None }
}

fn replica(old: OldReplica) -> ReplicaState {
    match old {
        // A replica without data has no row of its own now, but earlier ones must stay destroyed.
        OldReplica::Uninitialised(peer) => {
            ReplicaState::Tombstone { peer: PeerId(peer.get().saturating_sub(1)), merged: false }
        }
        OldReplica::Normal(peer, old) => ReplicaState::Normal { peer, region: region(old) },
        OldReplica::Applying(peer, (old, index, term, files), folder) => {
            let manifest = SnapshotManifest { region: region(old), index, term, files };
            ReplicaState::Applying { peer, held: manifest.region.range.clone(), manifest, folder }
        }
        OldReplica::Tombstone(peer) => ReplicaState::Tombstone { peer, merged: false },
        OldReplica::Quarantined(peer, old, reason) => {
            ReplicaState::Quarantined { peer, region: region(old), reason }
        }
    }
}

/// Returns the new data of `entry`.
pub(super) fn entry(entry: &Entry) -> Result<Bytes, Box<dyn std::error::Error>> {
    if entry.data.is_empty() {
        return Ok(Bytes::new());
    }
    if entry.get_entry_type() != EntryType::EntryNormal {
        let mut change = ConfChangeV2::parse_from_bytes(&entry.data)?;
        if !change.context.is_empty() {
            change.context = relabel(&change.context)?;
        }
        return Ok(change.write_to_bytes()?.into());
    }
    Ok(once(&entry.data, |body| {
        let OldPayload::Writes(epoch, commands) = decode(body)?;
        let commands = commands.into_iter().map(command).collect::<Result<_, _>>()?;
        Ok(codec::encode(&EntryPayload::Writes { epoch, commands }))
    })?)
}

fn command(old: OldCommand) -> Result<WriteCommand, CodecError> {
    Ok(match old {
        OldCommand::RawWrite(changes) => WriteCommand::RawWrite { changes },
        OldCommand::RawCompareAndSwap(key, expect, change, now) => {
            WriteCommand::RawCompareAndSwap { key, expect, change, now, max_copied: 0 }
        }
        OldCommand::RawDeleteRange(range) => WriteCommand::RawDeleteRange { range },
        OldCommand::System(mut expect, mut rows) => {
            for (key, value) in expect.iter_mut().chain(&mut rows) {
                *value = value.as_ref().map(|it| row(Cf::Default, key, it)).transpose()?;
            }
            WriteCommand::System { expect, rows }
        }
        OldCommand::Txn(mut changes) => {
            for TxnChange { cf, key, value, .. } in &mut changes {
                let cf = match cf {
                    TxnCf::Default => Cf::Default,
                    TxnCf::Lock => Cf::Lock,
                    TxnCf::Write => Cf::Write,
                };
                *value = value.as_ref().map(|it| row(cf, key, it)).transpose()?;
            }
            WriteCommand::Txn { changes, stores_values: true }
        }
    })
}
