//! Hands leaders over to other Stores, when this one stops or runs low on disk space.
use crate::region_peer::PeerMessage;
use crate::router::{PeerHandle, Router};
use crate::store::core::LeaderTransfers;
use crate::store::wake::MAX_WAKING;
use std::collections::BTreeSet;
use std::time::Duration;
use troupe_runtime::cell::ReplyTo;
use troupe_types::{Moment, RegionId, Term};

/// The time between two searches for sleeping leaders, while others are still being handed over.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// How long writes may take to finish after the hand-over. Without a majority, they never do.
const WRITES_TIMEOUT: Duration = Duration::from_secs(3);

/// A shutdown in progress.
pub(super) struct Stopping {
    until: Moment,
    /// When the Store began to refuse writes.
    closed_at: Option<Moment>,
    pub(super) reply: Option<ReplyTo<()>>,
    hand_overs: LeaderTransfers,
    /// The sleeping leaders that have not been asked to step aside yet.
    asleep: Vec<PeerHandle>,
    next_search: Moment,
}

impl Stopping {
    pub(super) fn new(until: Moment, reply: ReplyTo<()>) -> Self {
        let (hand_overs, asleep, next_search) = Default::default();
        Self { until, closed_at: None, reply: Some(reply), hand_overs, asleep, next_search }
    }

    /// Hands the leaders over, then waits for the open writes: a former leader learns their outcome
    /// from its successor. Returns whether the replicas may stop.
    pub(super) fn advance(&mut self, router: &Router, now: Moment) -> bool {
        if now < self.until && self.hand_over_more(router, now) {
            return false;
        }
        let closed_at = *self.closed_at.get_or_insert(now);
        router.writes.close() || now.since(closed_at) >= WRITES_TIMEOUT
    }

    /// Asks the next leaders to step aside. Returns `false` once there are none left.
    fn hand_over_more(&mut self, router: &Router, now: Moment) -> bool {
        let mut handles = router.awake();
        let places = MAX_WAKING.saturating_sub(handles.iter().filter_map(shared_lead).count());
        let woken = self.asleep.drain(self.asleep.len().saturating_sub(places)..);
        handles.extend(woken.filter(|handle| handle.view.is_asleep()));
        let has_asked = !step_aside(&handles, &mut self.hand_overs, true).is_empty();
        // Search again, because another stopping Store may have handed Regions over to this one.
        if self.asleep.is_empty() && (!has_asked || now >= self.next_search) {
            let all = router.list().into_iter().map(|(_, handle)| handle);
            let asleep = all.filter(|it| it.view.is_asleep() && shared_lead(it).is_some());
            self.asleep.extend(asleep.filter(|it| !self.hand_overs.has_chosen(it.region)));
            self.next_search = now.after(SEARCH_INTERVAL);
        }
        has_asked || !self.asleep.is_empty()
    }
}

/// Requests a transfer from each of the leaders among `handles` that `hand_overs` selects. Returns
/// their Regions.
pub(super) fn step_aside(
    handles: &[PeerHandle],
    hand_overs: &mut LeaderTransfers,
    with_system_region: bool,
) -> BTreeSet<RegionId> {
    let led: Vec<_> = handles.iter().filter_map(shared_lead).collect();
    let chosen: BTreeSet<_> = hand_overs.choose(&led, with_system_region).into_iter().collect();
    for handle in handles.iter().filter(|handle| chosen.contains(&handle.region)) {
        let _ = handle.mailbox.tell(PeerMessage::StepAside { require_free_space: false });
    }
    chosen
}

/// Returns the Region and term of a replica that leads a Region with more than one replica.
pub(super) fn shared_lead(handle: &PeerHandle) -> Option<(RegionId, Term)> {
    let delegate = handle.view.delegate()?;
    let leads = delegate.leader.is_some_and(|leader| leader.id == handle.peer.id);
    (leads && delegate.region.peers.len() > 1).then_some((handle.region, delegate.term))
}
