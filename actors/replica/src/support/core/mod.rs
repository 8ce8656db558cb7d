//! Asks other Stores for support, grants it to them and withdraws it. Pure.
//!
//! No clock is compared with another. A supporter counts the length of support from receiving the
//! request, and the requester counts nine tenths of it from sending.
mod view;

pub use view::{Backing, SupportView, Supported, Supporter, is_quorum};

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use troupe_types::raft_message::DiskRoom;
use troupe_types::support::{MAX_SUPPORT, SupportAnswer, SupportEpoch, SupportRequest};
use troupe_types::{Moment, StoreId};

/// Ticks per length of support. Every other tick starts a round of requests.
pub const TICKS: u32 = 8;

/// The durable part of a promise.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DurablePromise {
    epoch: SupportEpoch,
    /// No support that has been granted lasts for longer than this from now.
    longest: Duration,
}

/// The record that a Store keeps of its promises. An entry is never removed, or its epoch could
/// come back.
pub type Promises = BTreeMap<StoreId, DurablePromise>;

/// An event for the core. `W` is an opaque handle for replying to a request.
#[derive(Debug)]
pub enum Input<W> {
    /// The timer fired. Names the other Stores that share a Region with this one.
    Tick(Vec<StoreId>),
    /// Another Store asks for support.
    Asked { request: SupportRequest, room: DiskRoom, waiter: W },
    /// The result of [`Output::Ask`]; `None` from a build that knows nothing of support.
    Answered { store: StoreId, sent: Moment, answer: Option<SupportAnswer> },
    /// The result of [`Output::Save`]: whether it is durable. If not, the disk is full.
    Saved(bool),
    /// A replica is bound to a leader on this Store and wants to vote.
    Withdraw(StoreId),
    /// These Stores are known to be sick, and the `helpless` ones cannot hand their leaders over.
    Sick { sick: BTreeSet<StoreId>, helpless: BTreeSet<StoreId> },
    /// End of a batch.
    Flush,
}

/// An action for the actor to perform.
#[derive(Debug, PartialEq, Eq)]
pub enum Output<W> {
    Ask(StoreId, SupportRequest),
    Answer(W, Option<SupportAnswer>),
    /// Write the record with a sync, even if it has not changed: that shows that the disk works.
    Save(Promises),
    Publish {
        view: Arc<SupportView>,
        /// An epoch or a status has changed, not only an expiry time.
        affects_replicas: bool,
    },
}

#[derive(Debug, Default)]
struct Promise {
    terms: DurablePromise,
    until: Moment,
    is_expired: bool,
    /// A replica may have pledged in the current epoch.
    is_used: bool,
}

/// The support that one Store gives and gets.
#[derive(Debug)]
pub struct SupportCore {
    me: StoreId,
    length: Duration,
    supporters: BTreeMap<StoreId, Supporter>,
    promises: BTreeMap<StoreId, Promise>,
    sick: BTreeSet<StoreId>,
    helpless: BTreeSet<StoreId>,
    durable: Promises,
    saving: Option<Promises>,
    /// When the oldest save that has not succeeded yet was first tried.
    unsaved_since: Option<Moment>,
    /// How long the last successful save took.
    save_time: Duration,
    must_save: bool,
    is_round_due: bool,
    ticks: u64,
    /// The last step, or the end of the last pause of this process.
    now: Moment,
    resumed: Moment,
    published: Arc<SupportView>,
}

impl SupportCore {
    /// Creates the core of a Store that has just started. It no longer knows when its promises end,
    /// so each lasts as long as it possibly could. A `length` of zero makes it act as an older build.
    #[must_use]
    pub fn new(me: StoreId, length: Duration, durable: Promises, now: Moment) -> Self {
        let promise = |terms: DurablePromise| {
            let left = if planted!(LengthNotStored) { length } else { terms.longest };
            let until = if planted!(PromiseForgotten) { now } else { now.after(left) };
            Promise { terms, until, is_expired: false, is_used: true }
        };
        let mut core = Self {
            me,
            length,
            supporters: BTreeMap::new(),
            promises: durable.iter().map(|(store, terms)| (*store, promise(*terms))).collect(),
            sick: BTreeSet::new(),
            helpless: BTreeSet::new(),
            durable,
            saving: None,
            unsaved_since: None,
            save_time: Duration::ZERO,
            must_save: false,
            is_round_due: false,
            ticks: 0,
            now,
            resumed: now,
            published: Arc::default(),
        };
        core.published = Arc::new(core.current_view());
        core
    }

    /// Returns the view that was published last.
    #[must_use]
    pub fn view(&self) -> Arc<SupportView> {
        self.published.clone()
    }

    /// Processes `input` at `now` and appends the resulting actions to `out`.
    pub fn step<W>(&mut self, now: Moment, input: Input<W>, out: &mut Vec<Output<W>>) {
        if now.since(std::mem::replace(&mut self.now, now)) > self.length / 2 {
            self.after_pause();
        }
        match input {
            Input::Tick(neighbours) => self.on_tick(&neighbours),
            Input::Asked { request, room, waiter } => {
                let answer = (!self.length.is_zero()).then(|| self.on_asked(&request, room));
                out.push(Output::Answer(waiter, answer));
            }
            Input::Answered { store, sent, answer } => self.on_answered(store, sent, answer),
            Input::Saved(is_durable) => self.on_saved(is_durable),
            Input::Withdraw(store) => self.withdraw(store),
            Input::Sick { sick, helpless } => (self.sick, self.helpless) = (sick, helpless),
            Input::Flush => self.on_flush(out),
        }
    }

    /// A process that was paused could not receive requests. If a whole
    /// machine pauses, its Stores would otherwise agree to depose every leader.
    fn after_pause(&mut self) {
        self.resumed = self.now;
        for promise in self.promises.values_mut().filter(|promise| !promise.is_expired) {
            promise.until = promise.until.max(self.now.after(self.length));
        }
    }

    fn on_tick(&mut self, neighbours: &[StoreId]) {
        let (now, length) = (self.now, self.length);
        self.supporters.retain(|store, _| neighbours.binary_search(store).is_ok());
        for store in neighbours {
            self.promises
                .entry(*store)
                .or_insert_with(|| Promise { until: now.after(length), ..Promise::default() });
            self.supporters.entry(*store).or_insert_with(|| {
                self.is_round_due = true;
                Supporter {
                    epoch: SupportEpoch(0),
                    is_outdated: false,
                    until: Moment(0),
                    is_heard: true,
                    reaches_us: true,
                    heard_at: now,
                    misses: Vec::new(),
                    room: DiskRoom::PLENTY,
                    is_stalled: false,
                }
            });
        }
        for supporter in self.supporters.values_mut() {
            supporter.is_heard &= now.since(supporter.heard_at.max(self.resumed)) < length;
            if !supporter.is_heard {
                supporter.misses.clear();
            }
        }
        for promise in self.promises.values_mut().filter(|it| !it.is_expired && now >= it.until) {
            (promise.is_expired, self.is_round_due) = (true, true);
        }
        self.ticks += 1;
        // A failed save is retried even without neighbours, or the Store would stay stalled.
        let is_needed = !neighbours.is_empty() || self.unsaved_since.is_some();
        if self.ticks.is_multiple_of(2) && is_needed {
            (self.is_round_due, self.must_save) = (true, true);
        }
    }

    fn on_asked(&mut self, request: &SupportRequest, room: DiskRoom) -> SupportAnswer {
        // A leader that cannot hear the answers has no lease, and one with a stuck disk commits
        // nothing. Neither may keep others from leading, unless they would do no better.
        let is_slow = self.save_time.max(self.unsaved_for()) > self.length / 2;
        let is_stuck = request.is_stalled && !is_slow && !planted!(HungDiskLeads);
        let is_worse_off = is_stuck || self.helpless.contains(&request.from);
        // Raft messages need a connection in each direction, whereas an answer uses the request's.
        // The margin covers a Store that has just restarted, and has not been asked again yet.
        let is_recent =
            |it: &Supporter| self.now.since(it.heard_at.max(self.resumed)) < self.length * 3 / 2;
        let is_reached = self.supporters.get(&request.from).is_none_or(is_recent);
        let is_renewed =
            request.hears_you && is_reached && !is_worse_off && request.length <= MAX_SUPPORT;
        if is_renewed {
            self.renew(request.from, request.length);
        }
        let also_missed: Vec<_> = self.misses().filter(|it| request.misses.contains(it)).collect();
        if let Some(supporter) = self.supporters.get_mut(&request.from) {
            supporter.misses.extend(also_missed);
            supporter.misses.sort_unstable();
            supporter.misses.dedup();
        }
        let durable = self.durable.get(&request.from).copied().unwrap_or_default();
        let is_durable = self.promises.get(&request.from).is_some_and(|it| it.terms == durable);
        let lacks_support = |store: &StoreId| {
            *store != self.me && self.promises.get(store).is_none_or(|promise| promise.is_expired)
        };
        let misses = request.misses.iter().copied().filter(lacks_support);
        SupportAnswer {
            is_granted: is_renewed && is_durable,
            epoch: durable.epoch,
            misses: misses.chain((!is_reached).then_some(request.from)).collect(),
            room,
            is_stalled: self.is_stalled(),
        }
    }

    fn renew(&mut self, store: StoreId, length: Duration) {
        let promise = self.promises.entry(store).or_default();
        let outlasts = promise.until > self.now.after(length);
        promise.until = promise.until.max(self.now.after(length));
        (promise.is_expired, promise.is_used) = (false, true);
        let DurablePromise { epoch, longest } = promise.terms;
        let needed = if outlasts { longest.max(length) } else { length };
        promise.terms = DurablePromise { epoch: epoch.max(SupportEpoch(1)), longest: needed };
        self.must_save |= promise.terms != DurablePromise { epoch, longest };
        for supporter in self.supporters.values_mut() {
            supporter.misses.retain(|missed| *missed != store);
        }
    }

    fn on_answered(&mut self, store: StoreId, sent: Moment, answer: Option<SupportAnswer>) {
        let missed: Vec<_> = self.misses().collect();
        let Some(supporter) = self.supporters.get_mut(&store) else { return };
        // The request said that this Store hears nothing, so it was refused.
        self.is_round_due |= !std::mem::replace(&mut supporter.is_heard, true);
        (supporter.heard_at, supporter.is_outdated) = (self.now, answer.is_none());
        let Some(answer) = answer.filter(|answer| answer.epoch >= supporter.epoch) else { return };
        if answer.epoch > supporter.epoch && !(planted!(OldEpochGranted) && supporter.epoch.0 > 0) {
            (supporter.epoch, supporter.until) = (answer.epoch, Moment(0));
        }
        if answer.is_granted {
            let from = if planted!(CountedFromReceipt) { self.now } else { sent };
            let length = if planted!(NoClockMargin) { self.length } else { self.length * 9 / 10 };
            supporter.until = supporter.until.max(from.after(length));
        }
        supporter.misses = missed.into_iter().filter(|it| answer.misses.contains(it)).collect();
        supporter.reaches_us = !answer.misses.contains(&self.me);
        (supporter.room, supporter.is_stalled) = (answer.room, answer.is_stalled);
    }

    /// Ends the current epoch of `store`, if its support has expired. Once that is durable, the
    /// pledges of that epoch no longer bind.
    fn withdraw(&mut self, store: StoreId) {
        let promise = self.promises.get_mut(&store);
        if let Some(promise) = promise.filter(|promise| promise.is_expired && promise.is_used) {
            promise.terms.epoch.0 += 1;
            (promise.is_used, self.must_save) = (false, true);
        }
    }

    fn on_saved(&mut self, is_durable: bool) {
        let saved = self.saving.take().expect("invariant: a save ends once");
        if is_durable {
            self.save_time = self.unsaved_for();
            (self.durable, self.unsaved_since) = (saved, None);
        }
    }

    fn on_flush<W>(&mut self, out: &mut Vec<Output<W>>) {
        // Support that only this Store misses is kept: then a cut link costs nothing when it heals.
        let confirmed = self.supporters.values().flat_map(|supporter| supporter.misses.clone());
        let early = self.misses().filter(|_| planted!(WithdrawnEarly));
        for store in confirmed.chain(early).collect::<Vec<_>>() {
            self.withdraw(store);
        }
        if self.saving.is_none() && std::mem::take(&mut self.must_save) {
            let granted = self.promises.iter().filter(|(_, it)| it.terms.epoch > SupportEpoch(0));
            let record: Promises = granted.map(|(store, it)| (*store, it.terms)).collect();
            self.unsaved_since.get_or_insert(self.now);
            self.saving = Some(record.clone());
            out.push(Output::Save(record));
        }
        if std::mem::take(&mut self.is_round_due) {
            self.ask_all(out);
        }
        let view = self.current_view();
        if view != *self.published {
            let affects_replicas = view.differs(&self.published);
            self.published = Arc::new(view);
            out.push(Output::Publish { view: self.view(), affects_replicas });
        }
    }

    fn ask_all<W>(&self, out: &mut Vec<Output<W>>) {
        let (from, length) = (self.me, self.length);
        let is_stalled = self.is_stalled() || self.helpless.contains(&from);
        let misses: Vec<_> = self.misses().collect();
        for (store, supporter) in &self.supporters {
            let (hears_you, misses) =
                (supporter.is_heard || planted!(DeafLeaderSupported), misses.clone());
            let request = SupportRequest { from, length, hears_you, is_stalled, misses };
            out.push(Output::Ask(*store, request));
        }
    }

    /// Returns the neighbours whose support by this Store has expired.
    fn misses(&self) -> impl Iterator<Item = StoreId> {
        let is_missed = |store: &StoreId| self.promises.get(store).is_some_and(|it| it.is_expired);
        self.supporters.keys().copied().filter(is_missed)
    }

    fn unsaved_for(&self) -> Duration {
        self.unsaved_since.map_or(Duration::ZERO, |since| self.now.since(since.max(self.resumed)))
    }

    fn is_stalled(&self) -> bool {
        self.unsaved_for() > self.length
    }

    fn current_view(&self) -> SupportView {
        let supported = self.promises.iter().map(|(store, promise)| {
            let durable = self.durable.get(store).copied().unwrap_or_default();
            let epoch = if planted!(WithdrawalNotSynced) { promise.terms } else { durable }.epoch;
            (*store, Supported { epoch, is_missed: promise.is_expired })
        });
        SupportView {
            length: self.length,
            is_stalled: self.is_stalled(),
            supporters: self.supporters.clone(),
            supported: supported.collect(),
            sick: self.sick.clone(),
        }
    }
}
