//! A Store's pure decision logic.
use std::collections::BTreeMap;
use std::time::Duration;
use troupe_storage::region_state::ReplicaState;
use troupe_types::raft_message::RaftEnvelope;
use troupe_types::{Moment, PeerId, RegionId, SYSTEM_REGION, Term};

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
    /// Check the engine for background errors.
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
    /// Schedules the first heartbeat immediately, and every other chore after its interval.
    #[must_use]
    pub fn new(times: ChoreTimes, now: Moment) -> Self {
        let mut next = Chore::ALL.map(|chore| now.after(times.of(chore)));
        next[1] = now;
        Self { times, next }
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

/// How to handle a message for a replica that is not running here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unrouted {
    /// Start an uninitialised replica with this id. The message itself is dropped.
    Create(PeerId),
    /// Remove the quarantined replica with this id, so that a later message can create the newer one.
    Replace(PeerId),
    /// Drop the message.
    Drop,
}

/// Decides how to handle a message for a Region with no running replica; `state` is its stored row.
#[must_use]
pub fn unrouted(state: Option<&ReplicaState>, envelope: &RaftEnvelope) -> Unrouted {
    if envelope.is_tombstone {
        return Unrouted::Drop;
    }
    match state {
        None => Unrouted::Create(envelope.to.id),
        // Peer ids only increase: an older replica was either destroyed here or never here.
        Some(ReplicaState::Tombstone { peer }) if envelope.to.id > *peer => {
            Unrouted::Create(envelope.to.id)
        }
        Some(ReplicaState::Tombstone { .. }) => Unrouted::Drop,
        // A replica that exists but is not running is quarantined. A Store holds one replica per
        // Region, so a message for a newer one proves that this one has left its group.
        Some(
            ReplicaState::Uninitialised { peer }
            | ReplicaState::Normal { peer, .. }
            | ReplicaState::Applying { peer, .. }
            | ReplicaState::Quarantined { peer, .. },
        ) => match envelope.to.id > *peer {
            true => Unrouted::Replace(*peer),
            false => Unrouted::Drop,
        },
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
    told: BTreeMap<RegionId, Term>,
}

impl LeaderTransfers {
    /// Returns the Regions to transfer out of `led`, the locally led Regions and their terms.
    pub fn choose(&mut self, led: &[(RegionId, Term)], with_system_region: bool) -> Vec<RegionId> {
        let mut chosen = Vec::new();
        for (region, term) in led.iter().filter(|led| with_system_region || led.0 != SYSTEM_REGION)
        {
            // After a failed transfer the old leader leads the very next term, so try again. After a
            // successful one, leadership can only have come back in a later term.
            if self.told.get(region).is_none_or(|told| *term <= told.next()) {
                self.told.insert(*region, *term);
                chosen.push(*region);
            }
        }
        chosen
    }
}
