//! Looks after sleeping replicas: wakes those that are needed, and acts for the others.
use super::{CUT, REPORTS_PER_CALL, Store, WAKE};
use crate::log_writer::LogMessage;
use crate::ranges::Phase;
use crate::region_peer::core::Delegate;
use crate::region_peer::core::sleep::{Sleeper, Slot, WakeReason};
use crate::region_peer::{Origin, PeerMessage, PeerSpec};
use crate::router::PeerHandle;
use crate::store::recovery;
use crate::store::wake::{LONGEST_CATCH_UP, Stage};
use crate::support::SupportView;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use troupe_runtime::cell::Cx;
use troupe_types::{LogIndex, Moment, Peer, RegionId, SYSTEM_REGION, StoreId};

/// The time between two turns, and the number of replicas that a turn of waking looks at.
const TURN: Duration = Duration::from_millis(5);
const PER_TURN: usize = 4096;
/// The number of logs that a turn cuts. Appends wait while the log thread does that.
const CUTS_PER_TURN: usize = 256;

impl Store {
    /// Starts a stored replica, which is not recovered until it is needed or its turn comes.
    pub(super) fn start_asleep(&mut self, region: RegionId, origin: Origin, cx: &mut Cx<'_, Self>) {
        let Some((peer, delegate, mut slot)) = self.unrecovered(region, cx.now()) else {
            return self.start_peer(region, origin, cx);
        };
        if let Sleeper::Stored { has_led, .. } = &mut slot.role {
            *has_led |= origin == Origin::FirstLeader;
        }
        if !matches!(slot.role, Sleeper::Stored { must_replay: true, .. }) {
            self.parts.ranges.lock().set_phase(region, Phase::Settled);
        }
        let spec = PeerSpec::asleep((peer, origin), (delegate, slot), self.peer_parts.clone());
        self.supervise(region, spec, cx.id());
        self.search_sleepers(cx);
    }

    /// Returns `None` for a replica that must start at once.
    fn unrecovered(&self, region: RegionId, now: Moment) -> Option<(Peer, Delegate, Slot)> {
        let holder = self.parts.ranges.lock().get(region).cloned();
        let holder = holder.filter(|it| it.phase != Phase::Replacing && region != SYSTEM_REGION)?;
        let peer = holder.region.peer_on(self.parts.ident.store)?;
        let (engine, log) = (&*self.parts.engine, &*self.parts.log);
        let (delegate, slot) =
            recovery::unrecovered((peer.id, holder.region), now, engine, log).ok()?;
        Some((peer, delegate, slot))
    }

    /// Shows the change to the replicas that are awake, and searches the others for any it concerns.
    /// A large cluster has changes all the time, and most concern few Regions: those on `stores`.
    pub(super) fn on_support_changed(
        &mut self,
        stores: Option<&BTreeSet<StoreId>>,
        cx: &mut Cx<'_, Self>,
    ) {
        self.report_silent(cx);
        let is_concerned = |handle: &PeerHandle| {
            let Some((stores, delegate)) = stores.zip(handle.view.delegate()) else { return true };
            let mut peers = delegate.region.peers.iter().chain(&delegate.leader);
            peers.any(|peer| stores.contains(&peer.store))
        };
        // This message wakes a replica that falls asleep just now, which the search could miss.
        for handle in self.parts.router.awake().into_iter().filter(is_concerned) {
            let _ = handle.mailbox.tell(PeerMessage::SupportChanged);
        }
        self.search_sleepers(cx);
    }

    fn search_sleepers(&mut self, cx: &mut Cx<'_, Self>) {
        self.parts.router.set_waking(true);
        self.start_waking(cx);
        self.wakes.search_again();
    }

    pub(super) fn on_catch_up_postponed(&mut self, region: RegionId, cx: &mut Cx<'_, Self>) {
        self.start_waking(cx);
        self.wakes.postpone(region);
    }

    /// Call before giving the queue work. A busy queue already has a timer.
    fn start_waking(&self, cx: &mut Cx<'_, Self>) {
        if !self.wakes.is_busy() {
            cx.wake_after(Duration::from_millis(1), WAKE);
        }
    }

    pub(super) fn wake_sleepers(&mut self, cx: &mut Cx<'_, Self>) {
        let (router, view) = (&self.parts.router, self.parts.support_view.load());
        let alarm = |handle: &PeerHandle| -> Option<(WakeReason, Moment)> {
            let delegate = handle.view.delegate()?;
            handle.view.with_slot(|slot| {
                Some((slot.alarm(&delegate, handle.peer.store, &view)?, slot.last_used))
            })?
        };
        if let Some(cursor) = self.wakes.cursor() {
            let page = router.page_after(cursor, PER_TURN);
            for (handle, (alarm, last_used)) in page.iter().filter_map(|it| Some((it, alarm(it)?)))
            {
                self.wakes.add(handle.region, alarm, last_used);
            }
            self.wakes.searched(page.get(PER_TURN - 1).map(|last| last.region));
        }
        let stage = |region| match router.get(region) {
            Some(handle) if alarm(&handle).is_some() => Stage::Waking,
            Some(handle) if !handle.view.is_asleep() => stage_of(&handle, &view),
            Some(_) | None => Stage::Done,
        };
        self.wakes.settle(cx.now(), (view.length / 3, view.supporters.len()), stage);
        let until = cx.now().after(LONGEST_CATCH_UP);
        self.wakes.admit(cx.now(), PER_TURN, |region| {
            let Some(handle) = router.get(region) else { return false };
            let message = match alarm(&handle) {
                Some((WakeReason::Follower, _)) => PeerMessage::PlaceGranted { until },
                Some(_) => PeerMessage::SupportChanged,
                None => return false,
            };
            handle.mailbox.tell(message).is_ok()
        });
        router.set_waking(self.wakes.is_electing());
        if self.wakes.is_busy() {
            cx.wake_after(TURN, WAKE);
        }
    }

    /// Queues the reports of the next leaders, if PD has asked for all. Sleeping ones are not woken.
    pub(super) fn queue_more_reports(&mut self) {
        while self.reports.len() < REPORTS_PER_CALL
            && let Some(cursor) = self.reported_through
        {
            let page = self.parts.router.page_after(cursor, REPORTS_PER_CALL);
            self.reported_through = page.get(REPORTS_PER_CALL - 1).map(|last| last.region);
            self.reports.extend(page.iter().filter_map(|it| Some((it.region, it.report()?))));
        }
    }

    /// Cuts the next logs that the last flush has made obsolete.
    pub(super) fn cut_some_logs(&mut self, cx: &mut Cx<'_, Self>) {
        let is_nearly_full = self.parts.space.is_nearly_full();
        for (region, durable) in self.cuts.split_off(self.cuts.len().saturating_sub(CUTS_PER_TURN))
        {
            self.cut_log(region, durable, is_nearly_full);
        }
        if self.cuts.is_empty() {
            self.cuts.shrink_to_fit();
        } else {
            cx.wake_after(TURN, CUT);
        }
    }

    /// Lets the replica truncate its log up to `durable`, or does that for it if it sleeps.
    fn cut_log(&self, region: RegionId, durable: LogIndex, is_nearly_full: bool) {
        let Some(handle) = self.parts.router.get(region) else { return };
        let _ = handle.mailbox.tell(PeerMessage::LogMayBeCut { durable, is_nearly_full });
        // With a later cut, it fell asleep after the flush began, and is in the next one.
        if let Some(cut) = handle.view.with_slot(|it| it.cut).flatten().filter(|it| it.0 <= durable)
        {
            let _ = self.parts.log_writer.tell(LogMessage::CompactLog(region, cut));
        }
    }
}

/// Returns how far a replica that is awake has come. A new leader counts once it may serve: it has
/// then used the log and the engine, so they set the pace. A follower names its old leader until
/// the withdrawal of support is durable.
fn stage_of(handle: &PeerHandle, support: &SupportView) -> Stage {
    let has_leader = handle.view.delegate().is_some_and(|delegate| match delegate.leader {
        Some(leader) if leader.id == handle.peer.id => delegate.may_serve,
        Some(leader) => !support.promise_to(leader.store).is_missed,
        None => false,
    });
    match (has_leader, handle.view.owes_entries.load(Relaxed)) {
        (false, _) => Stage::Waking,
        (true, true) => Stage::OwesEntries,
        (true, false) => Stage::Done,
    }
}
