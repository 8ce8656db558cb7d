//! The watches that follow a node's hub, and the changes queued for each.
//!
//! A round touches only the watches that get a change. One that cannot be served is *detached*: it is told
//! where it stands, and reads on by itself.
use super::RangeIndex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::task::Waker;
use troupe_types::changes::{ChangeId, TxnChange};
use troupe_types::{Footprint, KeyRange, RangeSet};

/// The limit for all queues together. A change counts once, however many watches get it.
const MAX_QUEUED_BYTES: u64 = 64 << 20;
const MAX_QUEUE_LENGTH: usize = 4096;
/// The cost of a place in a queue, including spare capacity.
const ENTRY_BYTES: u64 = 16;
/// A watch takes about this much at a time.
const TAKE_BYTES: u64 = 32 << 10;

/// What a watch asks of the hub.
#[derive(Clone, Copy, Debug, Default)]
pub struct Wants {
    pub with_old: bool,
    /// See [`Watch::patient`](crate::changes::Watch::patient).
    pub is_patient: bool,
}

#[derive(Debug)]
struct Subscriber {
    range: KeyRange,
    wants: Wants,
    /// It gets the changes from here on.
    from: ChangeId,
    queue: VecDeque<Arc<TxnChange>>,
    waker: Option<Waker>,
}

/// What a watch takes from its queue.
#[derive(Debug, PartialEq, Eq)]
pub struct Taken {
    pub changes: Vec<TxnChange>,
    /// The watch has now had every change from its subscription up to here.
    pub position: ChangeId,
    pub is_detached: bool,
}

/// The state of a hub.
#[derive(Debug, Default)]
pub struct Subscribers {
    by_id: BTreeMap<u64, Subscriber>,
    by_range: BTreeSet<(KeyRange, u64)>,
    detached: BTreeMap<u64, ChangeId>,
    last_id: u64,
    /// The number of watches that want old values.
    with_old: usize,
    /// The number of watches that are not patient.
    urgent: usize,
    queued_bytes: u64,
    /// Starts at the first change that has not been queued, and ends where the latest round does.
    window: Range<ChangeId>,
    /// The watches of the latest round.
    index: RangeIndex,
    watched: Arc<RangeSet>,
    urgent_keys: RangeSet,
    is_index_stale: bool,
    /// The keys of the latest failure to read.
    failed: RangeSet,
}

impl Subscribers {
    /// Returns whether no watch is attached.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Returns the keys of the latest round, without those that have only patient watches.
    pub fn urgent_keys(&self) -> &RangeSet {
        &self.urgent_keys
    }

    /// Returns whether the next round may wait: all watches are patient, and the latest round left nothing.
    pub fn can_wait(&self) -> bool {
        self.urgent == 0 && self.window.is_empty()
    }

    /// Returns whether any watch wants old values.
    pub fn wants_old(&self) -> bool {
        self.with_old > 0
    }

    /// Adds a watch at `position`. Returns its id, and the position up to which it must still read by itself,
    /// because a round in progress does not know its range.
    pub fn attach(
        &mut self,
        range: KeyRange,
        wants: Wants,
        position: &ChangeId,
    ) -> (u64, ChangeId) {
        let from = position.max(&self.window.end).clone();
        if self.is_empty() {
            self.window = from.clone()..from.clone();
        }
        self.last_id += 1;
        self.with_old += usize::from(wants.with_old);
        self.urgent += usize::from(!wants.is_patient);
        self.is_index_stale = true;
        self.by_range.insert((range.clone(), self.last_id));
        self.by_id.insert(
            self.last_id,
            Subscriber { range, wants, from: from.clone(), queue: VecDeque::new(), waker: None },
        );
        (self.last_id, from)
    }

    /// Forgets a watch and its unread changes.
    pub fn remove(&mut self, id: u64) {
        self.detach(id);
        self.detached.remove(&id);
    }

    fn detach(&mut self, id: u64) {
        let Some(subscriber) = self.by_id.remove(&id) else { return };
        self.detached.insert(id, subscriber.position(&self.window.start));
        self.by_range.remove(&(subscriber.range, id));
        self.with_old -= usize::from(subscriber.wants.with_old);
        self.urgent -= usize::from(!subscriber.wants.is_patient);
        self.is_index_stale = true;
        subscriber
            .queue
            .into_iter()
            .for_each(|change| drop(dequeue(change, &mut self.queued_bytes)));
        subscriber.waker.into_iter().for_each(Waker::wake);
    }

    /// Detaches the watches of this round that overlap `ranges`, whose changes could not be read.
    pub fn detach_overlapping(&mut self, ranges: &RangeSet) {
        if !ranges.is_empty() {
            self.failed.clone_from(ranges);
        }
        for range in ranges.iter() {
            self.index.overlapping(range).into_iter().for_each(|id| self.detach(id));
        }
    }

    /// Returns whether some of `range` was part of the latest failure.
    pub fn has_failed(&self, range: &KeyRange) -> bool {
        !self.failed.intersect(&RangeSet::new([range.clone()])).is_empty()
    }

    /// Begins a round that reads up to `end`. Returns its window and the keys to read.
    pub fn begin_round(&mut self, end: ChangeId) -> (Range<ChangeId>, Arc<RangeSet>) {
        if std::mem::take(&mut self.is_index_stale) {
            self.index = RangeIndex::new(self.by_range.iter().cloned());
            self.watched =
                RangeSet::new(self.by_range.iter().map(|(range, _)| range.clone())).into();
            let urgent = self.by_id.values().filter(|it| !it.wants.is_patient);
            self.urgent_keys = RangeSet::new(urgent.map(|it| it.range.clone()));
        }
        self.window.end = end.max(self.window.end.clone());
        (self.window.clone(), self.watched.clone())
    }

    /// Queues the next `changes` of the round, which has now reached `position`.
    pub fn deliver(&mut self, changes: Vec<TxnChange>, position: ChangeId) {
        for change in changes.into_iter().filter(|it| it.change.kind().is_some()).map(Arc::new) {
            if self.queued_bytes >= MAX_QUEUED_BYTES {
                self.detach_slowest();
            }
            for id in self.index.overlapping(&KeyRange::single(&change.change.id.key)) {
                self.enqueue(id, &change);
            }
            self.queued_bytes +=
                if Arc::strong_count(&change) > 1 { change.footprint() } else { 0 };
        }
        self.window.start = position.max(self.window.start.clone());
    }

    /// Frees half of the memory, starting with the watches that are furthest behind.
    fn detach_slowest(&mut self) {
        let fronts = self
            .by_id
            .iter()
            .filter_map(|(id, it)| Some((it.queue.front()?.change.id.clone(), *id)));
        for (_, id) in fronts.collect::<BTreeSet<_>>() {
            if self.queued_bytes > MAX_QUEUED_BYTES / 2 {
                self.detach(id);
            }
        }
    }

    fn enqueue(&mut self, id: u64, change: &Arc<TxnChange>) {
        let Some(subscriber) = self.by_id.get_mut(&id).filter(|it| it.from <= change.change.id)
        else {
            return;
        };
        if subscriber.queue.len() == MAX_QUEUE_LENGTH {
            return self.detach(id);
        }
        subscriber.queue.push_back(change.clone());
        subscriber.waker.take().into_iter().for_each(Waker::wake);
        self.queued_bytes += ENTRY_BYTES;
    }

    /// Returns whether the watch has changes or has been detached. If not, `waker` is woken once it does.
    pub fn is_ready(&mut self, id: u64, waker: &Waker) -> bool {
        let idle = self.by_id.get_mut(&id).filter(|it| it.queue.is_empty());
        idle.map(|it| it.waker = Some(waker.clone())).is_none()
    }

    /// Takes the first changes from the queue of a watch.
    pub fn take(&mut self, id: u64) -> Taken {
        let Some(subscriber) = self.by_id.get_mut(&id) else {
            return Taken {
                changes: Vec::new(),
                position: self.detached.remove(&id).unwrap_or_default(),
                is_detached: true,
            };
        };
        let (mut changes, mut bytes) = (Vec::new(), 0);
        while bytes < TAKE_BYTES
            && let Some(change) = subscriber.queue.pop_front()
        {
            bytes += change.footprint();
            changes.push(dequeue(change, &mut self.queued_bytes));
        }
        if subscriber.queue.is_empty() {
            subscriber.queue.shrink_to(4);
        }
        Taken { changes, position: subscriber.position(&self.window.start), is_detached: false }
    }
}

impl Subscriber {
    fn position(&self, delivered: &ChangeId) -> ChangeId {
        self.queue.front().map_or(delivered, |first| &first.change.id).clone()
    }
}

fn dequeue(change: Arc<TxnChange>, queued_bytes: &mut u64) -> TxnChange {
    *queued_bytes -=
        ENTRY_BYTES + if Arc::strong_count(&change) == 1 { change.footprint() } else { 0 };
    Arc::unwrap_or_clone(change)
}
