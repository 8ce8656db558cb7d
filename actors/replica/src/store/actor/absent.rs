//! Finds and announces the replicas that do not run; see [`crate::store::core::absent`].
use super::Store;
use crate::store::chores;
use crate::store::core::absent::notice;
use raft::eraftpb::HardState;
use troupe_types::{Moment, PeerId, RegionId, TraceTags};

impl Store {
    /// Finds the logs without a replica, which are those of children whose split a crash has undone.
    /// Their parents normally create them again before they are announced.
    pub(super) fn find_absent(&mut self, now: Moment) {
        for region in self.parts.log.regions() {
            if self.parts.ranges.lock().get(region).is_none() {
                self.absent.add(region, now.after(self.parts.options.support));
            }
        }
    }

    /// Watches replica `peer`, whose start may be delayed, if it may have led.
    pub(super) fn watch_start(&mut self, region: RegionId, peer: PeerId, now: Moment) {
        if self.hard_state(region).vote == peer.get() {
            self.absent.add(region, now.after(self.parts.options.support));
        }
    }

    /// Only neighbours are told. Any other Store gets no requests for support, and so misses this one.
    pub(super) fn announce_absent(&mut self, now: Moment) {
        let mut absent = std::mem::take(&mut self.absent);
        let regions = absent.next_turn(now, self.parts.options.max_waking, |it| self.is_absent(it));
        self.absent = absent;
        if regions.is_empty() {
            return;
        }
        let (cluster, me) = (self.parts.ident.cluster, self.parts.ident.store);
        let neighbours: Vec<_> = self.parts.ranges.lock().stores().filter(|it| *it != me).collect();
        for to in neighbours {
            let notices = regions.iter().map(|region| notice(cluster, *region, (me, to))).collect();
            self.parts.transport.send_raft(to, notices, TraceTags::NONE);
        }
    }

    /// A quarantined replica has its own announcement, and one without commits has never had data.
    fn is_absent(&self, region: RegionId) -> bool {
        self.parts.router.get(region).is_none()
            && !self.quarantined.contains_key(&region)
            && self.hard_state(region).commit > 0
    }

    fn hard_state(&self, region: RegionId) -> HardState {
        chores::or_fatal(self.parts.log.state(region)).unwrap_or_default().hard_state
    }
}
