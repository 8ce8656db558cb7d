//! Leases: keys that are deleted together.
//!
//! | key in the coordinator's keyspace | meaning |
//! |---|---|
//! | `lease/id/ID` | the record of a live lease. Holds its TTL, which restarts with each version, and its owner |
//! | `leased/ID/KEY` | a write has bound the key to the lease |
//! | `home/AREA/bound/HASH` | holds a key of a strict home. The binding names this *stand-in* instead of the key |
//! | `lease/due/TIME/ID` | check at `TIME` whether the lease has expired |
//! | `lease/ended/TIME/ID` | the lease has ended: delete its keys |
//! | `lease/later/TIME/ID` | retry a failed deletion, or sweep the bindings of a live lease |
//!
//! The last three are lists, which the expirer on the PD leader's node (`crate::background::lease_expirer`)
//! processes in rounds: `expiry` expires leases and `deletion` deletes keys. The rules are:
//!
//! * **A lease is alive as long as its record exists.** Deleting the record ends the lease. The
//!   expirer deletes it only if it is unchanged, since a keepalive may have arrived after the read.
//! * **A write binds its key only if the lease is alive at the commit timestamp.** Keys are deleted
//!   using a snapshot taken after the lease ended, which either sees the binding or waits for its
//!   lock. No key is left behind.
//! * **A key is bound as long as it has the same version as its binding**, since one commit wrote
//!   both. Other writes can therefore ignore leases. Each deletion is conditional on that version,
//!   so unbound keys are never deleted.
//! * **A lease stays on a list from its grant until its keys are gone.** A row is replaced by its
//!   successors in one transaction, so a crashed expirer always leaves a row to resume from, and
//!   repeating a step is harmless.
//! * **A row is never dated before the oracle's time, and is written within a minute** or not at
//!   all. Each round overlaps the previous one by a few seconds. Once a minute, a scan for late rows
//!   goes back to a time that the oracle issued at least two minutes ago, measured on the node's
//!   clock because the oracle's may jump. Ordinary rounds do not go back that far, to avoid
//!   rescanning deleted rows.
//! * **After an outage, every lease gets its full TTL again, up to 10 minutes.** While PD or the
//!   leases' Region is unavailable, keepalives and rounds both fail, so a failed round counts as an
//!   outage. So do a 3 s gap between checks, a new expirer and a forward clock jump. A leader
//!   without a quorum accepts no keepalives but serves reads for a few seconds, so every check also
//!   writes while short leases exist. Without the cap, frequent outages would keep the long leases
//!   of dead holders alive forever.
//! * **No lease holds up another.** Each gets about a second per round, and a Region that fails is
//!   skipped for the rest of the round.
//! * **A locked key is deleted as soon as its lock is released.** Candidates competing to replace a
//!   dead leader may keep its key locked constantly. A background transaction therefore waits at the
//!   front of the lock queue. If too many keys are being waited for, the key is instead retried with
//!   backoff.
mod bindings;
mod deletion;
mod expiry;
mod lifecycle;

pub use expiry::{LeaseList, LeaseRounds};
pub(crate) use lifecycle::Missing;
pub use lifecycle::{Lease, Revoked};

use crate::routing::RegionClient;
use crate::throttle::Throttle;
use crate::transactions::coordinator::Coordinator;
use crate::transactions::oracle::Oracle;
use crate::transactions::reader::SnapshotReader;
use crate::transactions::resolver::LockResolver;
use std::sync::Arc;
use troupe_types::Key;

/// Grants, renews and ends leases, and deletes their keys.
pub(crate) struct Leases {
    client: Arc<RegionClient>,
    oracle: Arc<Oracle>,
    resolver: Arc<LockResolver>,
    reader: Arc<SnapshotReader>,
    coordinator: Arc<Coordinator>,
    /// Bindings whose keys a deletion is waiting to lock.
    awaited_keys: Throttle<Key>,
}

impl Leases {
    pub(crate) fn new(
        client: &Arc<RegionClient>,
        oracle: &Arc<Oracle>,
        resolver: &Arc<LockResolver>,
        reader: &Arc<SnapshotReader>,
        coordinator: &Arc<Coordinator>,
    ) -> Arc<Self> {
        Arc::new(Self {
            client: client.clone(),
            oracle: oracle.clone(),
            resolver: resolver.clone(),
            reader: reader.clone(),
            coordinator: coordinator.clone(),
            awaited_keys: Throttle::default(),
        })
    }
}
