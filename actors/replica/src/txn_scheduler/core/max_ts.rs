//! Tracks, per Region, the tenure in which commit timestamps may be derived from the Store's `max_ts`.
//!
//! A previous leader may have served snapshots that this Store knows nothing about. PD issued all
//! their timestamps before this replica became leader: the old lease had expired by then, and any
//! read without a lease was confirmed by a majority that had not yet voted for this replica. So a
//! timestamp requested *after* the election is above all of them. Until it arrives, commands that
//! choose a commit timestamp are rejected in that term.
//!
//! A merge brings in keys that were read at another leader without any election here, so each new
//! version needs its own timestamp too. The source stopped serving before the target absorbed it.
use super::Tenure;
use std::collections::BTreeMap;
use std::time::Duration;
use troupe_types::{Moment, RegionId};

/// Backoff after a failed PD request.
const RETRY: Duration = Duration::from_millis(200);

/// The sync state of each Region. One PD request covers every tenure begun before it was sent.
#[derive(Debug, Default)]
pub struct MaxTsSync {
    synced: BTreeMap<RegionId, Tenure>,
    /// New tenures that no request covers yet.
    wanted: BTreeMap<RegionId, Tenure>,
    /// The tenures covered by the request in flight.
    asking: Option<BTreeMap<RegionId, Tenure>>,
    retry_at: Option<Moment>,
}

/// Returns whether a command may choose its commit timestamp in `tenure`, given the one for which
/// `max_ts` has been synced.
#[must_use]
pub fn may_choose_commit_ts(synced: Option<Tenure>, tenure: Tenure) -> bool {
    let keeps_old = |synced: Tenure| synced.term == tenure.term && planted!(MaxTsKeptInMerge);
    synced == Some(tenure) || synced.is_some_and(keeps_old) || planted!(MaxTsNotSynced)
}

impl MaxTsSync {
    /// Records that the local replica of `region` is serving as leader in `tenure`.
    pub fn on_led(&mut self, region: RegionId, tenure: Tenure) {
        let covers = |known: Option<&Tenure>| {
            known.is_some_and(|known| {
                *known >= tenure || (known.term == tenure.term && planted!(MaxTsKeptInMerge))
            })
        };
        let asked = self.asking.as_ref().and_then(|asking| asking.get(&region));
        if !covers(self.synced.get(&region)) && !covers(asked) && !covers(self.wanted.get(&region))
        {
            self.wanted.insert(region, tenure);
        }
    }

    /// Forgets `region`, which the Store no longer leads and which may no longer exist.
    pub fn forget(&mut self, region: RegionId) {
        self.synced.remove(&region);
        self.wanted.remove(&region);
        if let Some(asking) = &mut self.asking {
            asking.remove(&region);
        }
    }

    /// Returns whether to request a timestamp now. It must be a new request, sent immediately.
    pub fn begin(&mut self, now: Moment) -> bool {
        let waits = self.retry_at.is_some_and(|at| now < at);
        if self.wanted.is_empty() || self.asking.is_some() || waits {
            return false;
        }
        self.retry_at = None;
        self.asking = Some(std::mem::take(&mut self.wanted));
        true
    }

    /// Handles the outcome of the request. `is_raised` is true if `max_ts` was raised to PD's timestamp.
    pub fn on_answer(&mut self, now: Moment, is_raised: bool) {
        let asked = self.asking.take().unwrap_or_default();
        if is_raised {
            self.synced.extend(asked);
            return;
        }
        self.retry_at = Some(now.after(RETRY));
        for (region, tenure) in asked {
            self.on_led(region, tenure);
        }
    }

    /// Returns the tenure of `region` for which `max_ts` has been synced.
    #[must_use]
    pub fn synced(&self, region: RegionId) -> Option<Tenure> {
        self.synced.get(&region).copied()
    }

    /// Returns when to retry the PD request.
    #[must_use]
    pub fn retry_at(&self) -> Option<Moment> {
        self.retry_at.filter(|_| !self.wanted.is_empty())
    }
}
