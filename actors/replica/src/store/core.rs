//! A Store's pure decision logic.
pub mod absent;
pub mod governor;
pub mod log_growth;

use std::collections::BTreeMap;
use std::time::Duration;
use troupe_storage::region_state::ReplicaState;
use troupe_types::pd::Orphan;
use troupe_types::raft_message::RaftEnvelope;
use troupe_types::{Key, Moment, PeerId, RegionEpoch, RegionId, SYSTEM_REGION, StoreId, Term};

pub use troupe_transport::node::one_call;

/// A periodic task of a Store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Chore {
    /// Tick the replicas.
    Tick,
    /// Report the Store's status to PD.
    Heartbeat,
    /// Make applied data durable and truncate the logs up to that point.
    CutLogs,
    /// Free obsolete Raft log files.
    PurgeLog,
    /// Check the engine for background errors, and tell PD about any trouble with the disk.
    CheckHealth,
    /// Garbage-collect old versions and remove expired raw values, if due.
    Collect,
}

impl Chore {
    /// Every chore, in the order in which they run.
    pub const ALL: [Self; 6] = [
        Self::Tick,
        Self::Heartbeat,
        Self::CutLogs,
        Self::PurgeLog,
        Self::CheckHealth,
        Self::Collect,
    ];
}

/// The interval of each [`Chore`].
#[derive(Clone, Copy, Debug)]
pub struct ChoreTimes {
    pub tick: Duration,
    pub heartbeat: Duration,
    pub cut_logs: Duration,
    pub purge_log: Duration,
    pub check_health: Duration,
    pub collect: Duration,
}

impl ChoreTimes {
    fn of(&self, chore: Chore) -> Duration {
        match chore {
            Chore::Tick => self.tick,
            Chore::Heartbeat => self.heartbeat,
            Chore::CutLogs => self.cut_logs,
            Chore::PurgeLog => self.purge_log,
            Chore::CheckHealth => self.check_health,
            Chore::Collect => self.collect,
        }
    }
}

/// Tracks which chores are due. After a stall each runs once, not once per missed interval.
#[derive(Debug)]
pub struct Timetable {
    times: ChoreTimes,
    next: [Moment; Chore::ALL.len()],
}

impl Timetable {
    /// Schedules the first heartbeat immediately, the first flush within its interval, and every
    /// other chore after its interval.
    #[must_use]
    pub fn new(times: ChoreTimes, store: StoreId, now: Moment) -> Self {
        // `CutLogs` flushes. If all Stores flush and compact at once, every quorum is slow.
        // Multiples of 0.618 (the golden ratio) spread consecutive ids evenly over the interval.
        let thousandths = 1000 - (store.get() % 1000) as u32 * 618 % 1000;
        let first = |chore| match chore {
            Chore::Heartbeat => now,
            Chore::CutLogs => now.after(times.cut_logs / 1000 * thousandths),
            _ => now.after(times.of(chore)),
        };
        Self { times, next: Chore::ALL.map(first) }
    }

    /// Returns the chores due at `now` and schedules their next runs.
    pub fn due(&mut self, now: Moment) -> Vec<Chore> {
        let mut due = Vec::new();
        for (chore, next) in Chore::ALL.into_iter().zip(&mut self.next) {
            if *next <= now {
                *next = now.after(self.times.of(chore));
                due.push(chore);
            }
        }
        due
    }

    /// Makes `chore` due at `now`.
    pub fn make_due(&mut self, chore: Chore, now: Moment) {
        for (other, next) in Chore::ALL.into_iter().zip(&mut self.next) {
            if other == chore {
                *next = now;
            }
        }
    }

    /// Returns the time until the next chore is due; at least 1 ms.
    #[must_use]
    pub fn wait(&self, now: Moment) -> Duration {
        let next = self.next.iter().min().copied().unwrap_or(now);
        next.since(now).max(Duration::from_millis(1))
    }
}

/// What a Store knows about a Region whose replica is neither running nor quarantined.
#[derive(Clone, Debug, Default)]
pub struct Known {
    pub row: Option<ReplicaState>,
    /// A replica on this Store holds the Region's start key.
    pub is_start_held: bool,
    /// The Raft log has committed entries of the Region.
    pub has_commits: bool,
    /// The message shows that its recipient has acknowledged entries.
    pub has_acknowledged: bool,
    /// The Store has yet to create the cluster's initial Regions.
    pub awaits_bootstrap: bool,
}

/// How to handle the first message for a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unrouted {
    /// Start an empty replica.
    Create,
    /// Keep the message, because a split may be about to create the replica.
    Wait,
    /// Give the replica a tombstone, and add it to the [`LostReplicas`].
    Remove,
    /// The replica has a tombstone, but the sender takes it for a member. Add it to the [`LostReplicas`].
    Report,
    Drop,
}

/// Decides how to handle a message that may create a replica.
#[must_use]
pub fn unrouted(known: &Known, envelope: &RaftEnvelope) -> Unrouted {
    let is_initial = envelope.epoch == RegionEpoch::INITIAL && envelope.region != SYSTEM_REGION;
    match &known.row {
        _ if envelope.is_tombstone => Unrouted::Drop,
        // PD is about to send the initial Regions. An empty replica of one would need a snapshot.
        _ if is_initial && known.awaits_bootstrap => Unrouted::Wait,
        Some(ReplicaState::Tombstone { merged: true, .. }) => Unrouted::Drop,
        // Peer ids only increase: an older replica was either destroyed here or never here.
        Some(row) if row.has_ended(envelope.to.id) => Unrouted::Report,
        Some(row) if row.range().is_some() => Unrouted::Wait,
        _ if known.is_start_held && !planted!(NewcomerUnderParent) => Unrouted::Wait,
        // A crash undid the split that created the replica, and the parent could not repeat it. The
        // replica has acknowledged entries, so it must not start again without them.
        None if known.has_commits => Unrouted::Remove,
        _ if known.has_acknowledged => Unrouted::Remove,
        Some(_) | None => Unrouted::Create,
    }
}

/// Replicas that can never run again on this Store, but may still be members of their Regions.
///
/// If no other Store is free, PD rebuilds only a replica that its Store lists as an orphan and counts
/// as halted. Nothing here is stored: after a restart, the leaders' messages name the replicas again.
#[derive(Debug, Default)]
pub struct LostReplicas(BTreeMap<RegionId, (Orphan, Moment)>);

impl LostReplicas {
    /// Records the recipient of a message, unless it or a newer replica of its Region is known.
    pub fn note(&mut self, envelope: &RaftEnvelope, start: Key, now: Moment) {
        let (region, peer, version) = (envelope.region, envelope.to, envelope.epoch.version);
        if self.0.get(&region).is_none_or(|(known, _)| known.peer.id < peer.id) {
            self.0.insert(region, (Orphan { region, peer, start, version }, now));
        }
    }

    /// Forgets the replica of `region`, which was merged or is getting a new replica here.
    pub fn forget(&mut self, region: RegionId) {
        self.0.remove(&region);
    }

    /// Forgets replica `peer`, which is no longer a member.
    pub fn expel(&mut self, region: RegionId, peer: PeerId) {
        if self.0.get(&region).is_some_and(|(known, _)| known.peer.id == peer) {
            self.forget(region);
        }
    }

    /// Returns the replicas to ask PD about.
    pub fn orphans(&self) -> impl Iterator<Item = Orphan> {
        self.0.values().map(|(orphan, _)| orphan.clone())
    }

    /// Counts the replicas that PD has not expelled within `patience`. A late message for a replica
    /// that was properly removed must not make the Store look unhealthy.
    #[must_use]
    pub fn count_halted(&self, now: Moment, patience: Duration) -> usize {
        self.0.values().filter(|(_, since)| now.since(*since) >= patience).count()
    }
}

/// The newest message for each replica that is about to start. Without it, a child whose first vote
/// request overtook the split would wait for its next election.
#[derive(Debug, Default)]
pub struct EarlyMessages(BTreeMap<RegionId, (RaftEnvelope, Moment)>);

impl EarlyMessages {
    const MAX_MESSAGES: usize = 1024;
    const MAX_MESSAGE_BYTES: usize = 1024;

    /// Keeps `envelope`, unless it is large or too many are waiting.
    pub fn keep(&mut self, mut envelope: RaftEnvelope, now: Moment) {
        let has_room = self.0.len() < Self::MAX_MESSAGES || self.0.contains_key(&envelope.region);
        if has_room && envelope.message.len() <= Self::MAX_MESSAGE_BYTES {
            // A slice would keep the whole network buffer alive.
            (envelope.message, envelope.start) = (envelope.message.to_vec().into(), None);
            self.0.insert(envelope.region, (envelope, now));
        }
    }

    /// Takes the message for `region`.
    pub fn take(&mut self, region: RegionId) -> Option<RaftEnvelope> {
        self.0.remove(&region).map(|(envelope, _)| envelope)
    }

    /// Drops the messages that have waited for `limit`.
    pub fn expire(&mut self, now: Moment, limit: Duration) {
        self.0.retain(|_, (_, since)| now.since(*since) < limit);
    }
}

/// The recipient of a message, relative to the Region's replica on this Store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Addressee {
    /// The replica running here.
    Here,
    /// A newer replica. Ids only increase and a Store has one replica per Region, so the local one
    /// has left the group and must be removed before its successor can start.
    Successor,
    /// A replica that no longer exists.
    Nobody,
}

/// Determines the recipient of a message, given that replica `here` is running on this Store.
#[must_use]
pub fn addressee(here: PeerId, envelope: &RaftEnvelope) -> Addressee {
    if envelope.to.id == here {
        Addressee::Here
    } else if envelope.to.id > here && !envelope.is_tombstone {
        Addressee::Successor
    } else {
        Addressee::Nobody
    }
}

/// Selects the leaders that a Store transfers away when it is stopping or low on disk space.
///
/// Other Stores may be no better off: two nodes can stop together, and every disk can be full.
/// Leadership then comes back. It must not keep circulating, because a Region rejects writes during
/// each transfer, so a Store transfers each Region only once.
#[derive(Debug, Default)]
pub struct LeaderTransfers {
    /// The term in which a transfer was last requested for each Region.
    requested: BTreeMap<RegionId, Term>,
}

impl LeaderTransfers {
    /// Returns whether a transfer of `region` has been requested.
    #[must_use]
    pub fn has_chosen(&self, region: RegionId) -> bool {
        self.requested.contains_key(&region)
    }

    /// Returns the Regions to transfer out of `led`, the locally led Regions and their terms.
    pub fn choose(&mut self, led: &[(RegionId, Term)], with_system_region: bool) -> Vec<RegionId> {
        let mut chosen = Vec::new();
        for (region, term) in led.iter().filter(|led| with_system_region || led.0 != SYSTEM_REGION)
        {
            // After a failed transfer the old leader leads the very next term, so try again. After a
            // successful one, leadership can only have come back in a later term.
            if self.requested.get(region).is_none_or(|last| *term <= last.next()) {
                self.requested.insert(*region, *term);
                chosen.push(*region);
            }
        }
        chosen
    }
}
