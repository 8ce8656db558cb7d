//! Moves the leaders off a sick Store, and tells PD about Stores that have fallen silent.
use super::Store;
use super::hand_over::shared_lead;
use crate::region_peer::PeerMessage;
use crate::router::PeerHandle;
use crate::store::wake::MAX_WAKING;
use std::collections::BTreeSet;
use troupe_runtime::cell::Cx;
use troupe_types::pd::schedule::ScheduleRequest;
use troupe_types::version::Feature;
use troupe_types::{PeerRole, RegionId};

/// The number of replicas among which one turn looks for sleeping leaders.
const PER_TURN: usize = 4096;

impl Store {
    /// Asks the leaders that are awake to step aside, and the next sleeping ones. That needs neither
    /// PD nor the disk. It is repeated for as long as the Store is sick.
    pub(super) fn shed_leaders(&mut self) {
        // Without their peers' notes, two sick Stores would pass leaders back and forth. PD moves them instead.
        if !self.parts.directory.allows(Feature::Health) {
            return;
        }
        if planted!(SickLeaderStays) {
            return;
        }
        let (router, view) = (&self.parts.router, self.parts.support_view.load());
        let can_leave = |handle: &PeerHandle| {
            shared_lead(handle).and(handle.view.delegate()).is_some_and(|delegate| {
                let mut others = delegate.region.peers.iter().filter(|it| it.id != handle.peer.id);
                others.any(|it| it.role == PeerRole::Voter && view.is_fit_to_lead(it.store))
            })
        };
        let mut leaders: Vec<_> = router.awake().into_iter().filter(can_leave).collect();
        let page = router.page_after(self.shed_through, PER_TURN);
        self.shed_through = page.get(PER_TURN - 1).map_or(RegionId(0), |last| last.region);
        let mut places = MAX_WAKING.saturating_sub(leaders.len());
        // A Store that cannot write loses its support, and its replicas could not fall asleep again.
        let may_wake = |it: &PeerHandle| it.view.is_asleep() && !view.is_stalled && can_leave(it);
        for handle in page.into_iter().filter(may_wake) {
            if places == 0 {
                self.shed_through = RegionId(handle.region.get() - 1);
                break;
            }
            places -= 1;
            leaders.push(handle);
        }
        for handle in leaders {
            let _ = handle.mailbox.tell(PeerMessage::StepAside { require_free_space: true });
        }
    }

    /// Stores miss each other within seconds, whereas PD waits for several heartbeats. It would
    /// meanwhile send leaders to a dead Store, because that has just lost its own.
    pub(super) fn report_silent(&mut self, cx: &mut Cx<'_, Self>) {
        let view = self.parts.support_view.load();
        let silent: BTreeSet<_> =
            view.supporters.keys().copied().filter(|it| view.is_silent(*it)).collect();
        let before = std::mem::replace(&mut self.silent, silent);
        let silent: Vec<_> = self.silent.difference(&before).copied().collect();
        // A Store that misses most others is more likely to be cut off itself.
        let is_credible =
            self.silent.len() * 2 <= view.supporters.len() && !planted!(SilentStoreLeads);
        if !silent.is_empty() && is_credible && self.parts.directory.allows(Feature::Health) {
            let request = ScheduleRequest::ReportSilent { store: self.parts.ident.store, silent };
            self.ask_pd(request.into(), cx, |_, _, _| {});
        }
    }
}
