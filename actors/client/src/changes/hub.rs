//! Reads each new change once for all watches of a node.
//!
//! A round asks every Store what has changed, settles the uncertain keys with their Regions, and fetches the
//! values. It never waits long for a Region: the watches that need it are detached, and the others go on.
use super::History;
use super::core::Subscribers;
use super::history::{PAGE_IDS, POLL_BYTES};
use super::waiter::Lines;
use crate::CallOptions;
use crate::memory::MemoryLimit;
use crate::routing::Causes;
use crate::transactions::oracle::Oracle;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use std::cell::RefCell;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};
use troupe_types::changes::{ChangeId, Listing};
use troupe_types::{Key, KeyRange, RangeSet, TraceTags};

/// The pause between rounds. After a slow round it is longer, which limits the load.
const MIN_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_millis(250);
/// How long a round for patient watches lets its timestamp age. Most commits that were in flight have then
/// ended, so the round meets few locks.
const PATIENCE: Duration = Duration::from_millis(650);
const STEP_TIMEOUT: Duration = Duration::from_secs(2);
/// A split or an election usually ends sooner than it would take to ask each Region.
const POLL_ATTEMPTS: u32 = 3;
/// Each change may go to thousands of watches, and other actors share the thread.
const CHANGES_PER_TURN: usize = 32;
const RANGES_AT_ONCE: usize = 64;
/// The limits for watches that read by themselves.
const MAX_CATCHING_UP: usize = 32;
const CATCH_UP_BYTES: u64 = 128 << 20;

/// What the watches of a node share.
pub(crate) struct Hub {
    history: Arc<History>,
    oracle: Arc<Oracle>,
    pub(super) subscribers: Mutex<Subscribers>,
    pub(super) attached: Notify,
    /// Turns for watches that read by themselves. Those whose last read failed have their own, so that an
    /// unavailable Region does not use up all turns.
    pub(super) turns: Semaphore,
    pub(super) retry_turns: Semaphore,
    pub(crate) listings: Arc<MemoryLimit>,
    pub(super) lines: Lines,
}

impl Hub {
    pub(crate) fn new(history: &Arc<History>, oracle: &Arc<Oracle>) -> Arc<Self> {
        Arc::new(Self {
            history: history.clone(),
            oracle: oracle.clone(),
            subscribers: Mutex::default(),
            attached: Notify::new(),
            turns: Semaphore::new(MAX_CATCHING_UP),
            retry_turns: Semaphore::new(MAX_CATCHING_UP),
            listings: MemoryLimit::new(CATCH_UP_BYTES, "watches"),
            lines: Lines::default(),
        })
    }

    pub(crate) fn options(&self) -> CallOptions {
        let client = &self.history.client;
        client.internal_options(client.now().after(STEP_TIMEOUT), TraceTags::NONE)
    }

    /// Returns a range that starts at the first watched key from `key` on, and covers all later ones.
    /// Patient watches do not count.
    pub(crate) fn watched_from(&self, key: &Key) -> Option<KeyRange> {
        self.subscribers.lock().urgent_keys().hull_from(key)
    }

    /// Returns the part of `range` after its first Region.
    pub(crate) async fn after_first_region(&self, range: KeyRange) -> Option<KeyRange> {
        let route = self
            .history
            .client
            .route_or_wait(&range.start, &self.options(), &mut Causes::default())
            .await
            .ok()?;
        range.intersect(&KeyRange::new(route.region.range.end.clone(), Key::new()))
    }

    /// Waits until there is a watch, and runs one round. Returns the pause before the next.
    pub(crate) async fn run_round(&self) -> Duration {
        while self.subscribers.lock().is_empty() {
            self.attached.notified().await;
        }
        let mut began = self.history.client.now();
        let Ok(ts) = self.oracle.timestamp(&self.options()).await else { return MAX_PAUSE };
        if self.subscribers.lock().can_wait() {
            self.history.client.env.timeout(PATIENCE, self.attached.notified()).await;
            began = self.history.client.now();
        }
        let (window, watched) = self.subscribers.lock().begin_round(ChangeId::after(ts));
        let mut listing = match self.poll(&watched, &window).await {
            Some((listing, uncertain)) => self.settle(&uncertain, listing).await,
            None => self.settle(&watched, Listing::new(window.clone(), POLL_BYTES)).await,
        };
        let dropped =
            self.history.dropped_after(&watched, window.start.resolved(), &self.options()).await;
        let Ok(dropped) = dropped else { return MAX_PAUSE };
        if !dropped.is_empty() {
            self.subscribers.lock().detach_overlapping(&dropped);
            listing.retain(|id| !dropped.contains(&id.key));
        }
        let has_more = listing.window().end < window.end;
        self.deliver(listing).await;
        if has_more {
            Duration::ZERO
        } else {
            self.history.client.now().since(began).clamp(MIN_PAUSE, MAX_PAUSE)
        }
    }

    async fn poll(
        &self,
        watched: &RangeSet,
        window: &Range<ChangeId>,
    ) -> Option<(Listing, RangeSet)> {
        let (client, options) = (&self.history.client, self.options());
        let give_up = client.now().after(MIN_PAUSE * POLL_ATTEMPTS);
        loop {
            let polled = self.history.poll(watched, window.clone(), &options).await;
            if polled.is_some() || client.now() >= give_up {
                return polled;
            }
            client.env.spawner.sleep(MIN_PAUSE).await;
        }
    }

    /// Completes `listing` by asking the Regions of the `uncertain` ranges.
    async fn settle(&self, uncertain: &RangeSet, listing: Listing) -> Listing {
        let (options, listing) = (self.options(), RefCell::new(listing));
        // Returns the part of the range that could not be listed.
        let list = async |mut range: KeyRange| loop {
            let window = listing.borrow().window().clone();
            let Ok((found, rest)) = self.history.list(&range, window, &options).await else {
                return Some(range);
            };
            listing.borrow_mut().merge(found);
            range = rest?;
        };
        let failed: Vec<_> = stream::iter(uncertain.iter().cloned())
            .map(list)
            .buffer_unordered(RANGES_AT_ONCE)
            .collect()
            .await;
        let (failed, mut listing) =
            (RangeSet::new(failed.into_iter().flatten()), listing.into_inner());
        self.subscribers.lock().detach_overlapping(&failed);
        listing.retain(|id| !failed.contains(&id.key));
        listing
    }

    async fn deliver(&self, mut listing: Listing) {
        let (options, with_old) = (self.options(), self.subscribers.lock().wants_old());
        let mut page_ids = PAGE_IDS;
        loop {
            let mut changes = self
                .history
                .fetch(&listing, &mut page_ids, with_old, &options)
                .await
                .unwrap_or_else(|_| {
                    let unread = RangeSet::new(listing.ids().map(|id| KeyRange::single(&id.key)));
                    self.subscribers.lock().detach_overlapping(&unread);
                    listing.retain(|_| false);
                    Vec::new()
                });
            while changes.len() > CHANGES_PER_TURN {
                self.subscribers.lock().deliver(
                    changes.drain(..CHANGES_PER_TURN).collect(),
                    listing.advance(CHANGES_PER_TURN),
                );
                tokio::task::yield_now().await;
            }
            let position = listing.advance(changes.len());
            self.subscribers.lock().deliver(changes, position);
            if listing.bytes() == 0 {
                return;
            }
        }
    }
}
