//! A model of ADR 21, checked under random schedules. `INDEX_MODEL_SEEDS` sets their number.
//!
//! Documents are independent, so one is enough. Its value is 1 or 2, or 0 if it is absent, and key
//! `n` is the entry for value `n`. Any process may stall for several leases at any `await`.
use futures::future::LocalBoxFuture;
use std::cell::{Cell, RefCell};
use std::task::{Context, Poll, Waker};
use {Rule::*, State::*};

const LEASE: u64 = 50;
const DOCUMENT: usize = 0;
const ENTRIES: [usize; 2] = [1, 2];

#[derive(Clone, Copy, Debug, Default, PartialEq, PartialOrd)]
enum State {
    #[default]
    Absent,
    DeleteOnly,
    WriteOnly,
    Filling,
    Ready,
    Retiring,
    Abandoned,
    Clearing,
    Gone,
}

impl State {
    /// Returns whether commits delete entries, and whether they put them.
    fn upkeep(self) -> (bool, bool) {
        ((DeleteOnly..Abandoned).contains(&self), (WriteOnly..Abandoned).contains(&self))
    }
}

/// A part of the protocol that a run can leave out.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    TimestampFirst,
    ReadAtLock,
    CommitAboveEntry,
    Ceiling,
    Recheck,
    Floor,
    RecheckFloor,
    Enter(State),
    Wait(State),
    FillConflicts,
    FillCeiling,
    ReadAfterFill,
    ReadWithinLease,
    CompareAndSet,
}

#[derive(Clone, Copy, Default)]
struct Catalog {
    state: State,
    /// In `Ready`, this is also the end of the fill.
    floor: u64,
    /// The end of a copy's lease.
    until: u64,
}

#[derive(Default)]
struct Row {
    /// Commit timestamps and values.
    versions: RefCell<Vec<(u64, usize)>>,
    /// The start timestamp of the transaction that holds the lock.
    owner: Cell<Option<u64>>,
    is_prewritten: Cell<bool>,
    /// Kept per row, which permits the commit timestamps of every division into Regions.
    max_read: Cell<u64>,
}

impl Row {
    fn at(&self, ts: u64) -> (u64, usize) {
        self.versions.borrow().iter().copied().filter(|it| it.0 <= ts).max().unwrap_or_default()
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Optimistic,
    Pessimistic { locked_at: u64 },
    Fill,
}

#[derive(Default)]
struct World {
    without: Option<Rule>,
    random: Cell<u64>,
    oracle: Cell<u64>,
    catalog: Cell<Catalog>,
    copies: RefCell<Vec<Catalog>>,
    rows: [Row; 3],
    /// When the running process wants to continue.
    wake_at: Cell<u64>,
}

impl World {
    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    /// Knuth's MMIX generator.
    fn below(&self, bound: u64) -> u64 {
        self.random.set(self.random.get().wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
        (self.random.get() >> 33) % bound
    }

    async fn sleep(&self, time: u64) {
        self.wake_at.set(self.oracle.get() + time);
        let mut poll = Poll::Pending;
        std::future::poll_fn(|_| std::mem::replace(&mut poll, Poll::Ready(()))).await;
    }

    async fn delay(&self) {
        let longest = match self.below(32) {
            0 => 12 * LEASE,
            1..4 => 2 * LEASE,
            _ => 3,
        };
        self.sleep(self.below(longest)).await;
    }

    async fn timestamp(&self) -> u64 {
        self.delay().await;
        self.oracle.set(self.oracle.get() + 1);
        self.oracle.get()
    }

    async fn fetch(&self) -> Catalog {
        let ts = self.timestamp().await;
        self.delay().await;
        let catalog = self.catalog.get();
        let ts = if self.has(TimestampFirst) { ts } else { self.timestamp().await };
        let copy = Catalog { until: ts + LEASE, ..catalog };
        self.copies.borrow_mut().push(copy);
        copy
    }

    /// Returns a new copy, or any older one.
    async fn any_copy(&self) -> Catalog {
        let choice = self.below(2 * self.copies.borrow().len() as u64 + 1);
        let old = self.copies.borrow().get(choice as usize).copied();
        if let Some(copy) = old { copy } else { self.fetch().await }
    }

    async fn read(&self, key: usize, ts: u64) -> usize {
        let row = &self.rows[key];
        self.delay().await;
        while row.is_prewritten.get() && row.owner.get() <= Some(ts) {
            self.delay().await;
        }
        row.max_read.set(row.max_read.get().max(ts));
        row.at(ts).1
    }

    /// Locks the keys and chooses a commit timestamp. Returns `None` to roll back.
    async fn prewrite(
        &self,
        kind: Kind,
        start: u64,
        mut copy: Catalog,
        writes: &[(usize, usize)],
    ) -> Option<u64> {
        // Async commit locks keys one by one, but chooses its timestamp like a one-phase commit.
        let (is_one_region, regions_choose) = (self.below(2) == 0, self.below(4) > 0);
        let mut after = if self.has(Floor) { start.max(copy.floor) } else { start };
        for (i, &(key, _)) in writes.iter().enumerate() {
            if i == 0 || !is_one_region {
                self.delay().await;
            }
            let (row, newest) = (&self.rows[key], self.rows[key].at(u64::MAX).0);
            match kind {
                _ if row.owner.get().is_some_and(|owner| owner != start) => return None,
                Kind::Pessimistic { locked_at } => after = after.max(locked_at),
                Kind::Fill if !self.has(FillConflicts) => {}
                _ if newest > start => return None,
                _ => {}
            }
            row.owner.set(Some(start));
            row.is_prewritten.set(true);
            after = after.max(row.max_read.get());
            after = if self.has(CommitAboveEntry) { after.max(newest) } else { after };
        }
        let has_ceiling = self.has(Ceiling) && (kind != Kind::Fill || self.has(FillCeiling));
        if regions_choose && (after < copy.until || !has_ceiling) {
            return Some(after + 1);
        }
        let (ts, upkeep) = (self.timestamp().await, copy.state.upkeep());
        if ts > copy.until && self.has(Recheck) {
            copy = self.fetch().await;
            after = if self.has(RecheckFloor) { after.max(copy.floor) } else { after };
        }
        (ts > after && copy.state.upkeep() == upkeep).then_some(ts)
    }

    async fn commit(
        &self,
        kind: Kind,
        start: u64,
        copy: Catalog,
        writes: &[(usize, usize)],
    ) -> bool {
        if writes.is_empty() {
            return true;
        }
        let ts = self.prewrite(kind, start, copy, writes).await;
        for &(key, value) in writes {
            let row = &self.rows[key];
            if row.owner.get() == Some(start) {
                row.versions.borrow_mut().extend(ts.map(|ts| (ts, value)));
                row.owner.set(None);
                row.is_prewritten.set(false);
            }
        }
        ts.is_some()
    }

    async fn writer(&self) {
        let (start, row) = (self.timestamp().await, &self.rows[DOCUMENT]);
        let (mut kind, mut read_at) = (Kind::Optimistic, start);
        if self.below(2) == 0 {
            let locked_at = self.timestamp().await;
            self.delay().await;
            if row.owner.get().is_some() || row.at(u64::MAX).0 > locked_at {
                return;
            }
            row.owner.set(Some(start));
            kind = Kind::Pessimistic { locked_at };
            read_at = if self.has(ReadAtLock) { locked_at } else { start };
        }
        let copy = self.any_copy().await;
        let (deletes, puts) = copy.state.upkeep();
        let old = if deletes { self.read(DOCUMENT, read_at).await } else { 0 };
        let new = self.below(3) as usize;
        let mut writes = vec![(DOCUMENT, new)];
        writes.extend((old != new && old != 0).then_some((old, 0)));
        writes.extend((old != new && new != 0 && puts).then_some((new, 1)));
        let first = self.below(writes.len() as u64) as usize;
        writes.rotate_left(first);
        self.commit(kind, start, copy, &writes).await;
    }

    /// Does the work of `state`, and returns whether it is complete.
    async fn work(&self, state: State) -> bool {
        let (start, mut writes) = (self.timestamp().await, Vec::new());
        if state == Filling {
            let (copy, value) = (self.any_copy().await, self.read(DOCUMENT, start).await);
            writes.extend((value != 0 && self.read(value, start).await == 0).then_some((value, 1)));
            return copy.state.upkeep().1 && self.commit(Kind::Fill, start, copy, &writes).await;
        } else if state == Clearing {
            for key in ENTRIES {
                writes.extend((self.read(key, start).await != 0).then_some((key, 0)));
            }
            return self.commit(Kind::Optimistic, start, self.any_copy().await, &writes).await;
        } else if self.has(Wait(state)) {
            self.sleep(LEASE).await;
        }
        true
    }

    async fn builder(&self) {
        // Without compare-and-set, a late step can undo the drop, and the run would never end.
        while self.oracle.get() < 100 * LEASE {
            let from = self.fetch().await.state;
            let state = match from {
                Absent | Ready => continue,
                DeleteOnly => WriteOnly,
                WriteOnly => Filling,
                Filling => Ready,
                Retiring => Abandoned,
                Abandoned => Clearing,
                Clearing => Gone,
                Gone => return,
            };
            if self.work(from).await {
                let floor = self.timestamp().await;
                self.delay().await;
                if self.catalog.get().state == from || !self.has(CompareAndSet) {
                    self.catalog.set(Catalog { state, floor, until: 0 });
                }
            }
        }
    }

    async fn administrator(&self) {
        for (state, next, within) in [(DeleteOnly, WriteOnly, 3), (Retiring, Abandoned, 12)] {
            self.sleep(self.below(within * LEASE)).await;
            let state = if self.has(Enter(state)) { state } else { next };
            self.catalog.set(Catalog { state, ..self.catalog.get() });
        }
    }

    fn run(&self) {
        let mut processes: Vec<(u64, LocalBoxFuture<'_, ()>)> = Vec::new();
        processes.push((0, Box::pin(self.administrator())));
        let period = (2 + self.below(14)) * LEASE;
        for _ in 0..2 {
            processes.push((0, Box::pin(self.builder())));
            let reader = async { _ = self.read(self.below(3) as usize, self.oracle.get()).await };
            processes.push((self.below(period), Box::pin(reader)));
        }
        for _ in 0..2 + self.below(8) {
            processes.push((self.below(period), Box::pin(self.writer())));
        }
        while let Some(next) = (0..processes.len()).min_by_key(|&i| processes[i].0) {
            self.oracle.set(self.oracle.get().max(processes[next].0));
            match processes[next].1.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Pending => processes[next].0 = self.wake_at.get(),
                Poll::Ready(()) => drop(processes.swap_remove(next)),
            }
        }
    }

    /// Checks every query that any copy allowed, and that a removed index left nothing behind.
    fn is_correct(&self) -> bool {
        let has_entries_of =
            |value, ts| ENTRIES.iter().all(|&key| (self.rows[key].at(ts).1 != 0) == (key == value));
        let last_ready =
            self.copies.take().into_iter().filter(|it| it.state == Ready).max_by_key(|it| it.until);
        let queries_are_right = last_ready.is_none_or(|copy| {
            let first = if self.has(ReadAfterFill) { copy.floor } else { 0 };
            let last = if self.has(ReadWithinLease) { copy.until } else { u64::MAX };
            let changes = self.rows.iter().flat_map(|row| row.versions.borrow().clone());
            let times = changes.map(|it| it.0.max(first));
            times
                .filter(|&ts| ts <= last)
                .all(|ts| has_entries_of(self.rows[DOCUMENT].at(ts).1, ts))
        });
        queries_are_right && (self.catalog.get().state != Gone || has_entries_of(0, u64::MAX))
    }
}

fn failing_seed(without: Option<Rule>, seeds: u64) -> Option<u64> {
    (0..seeds).find(|&seed| {
        let world = World { without, random: Cell::new(seed), ..World::default() };
        world.run();
        !world.is_correct()
    })
}

#[test]
fn an_index_matches_its_documents_and_leaves_nothing_behind() {
    let seeds = std::env::var("INDEX_MODEL_SEEDS").map_or(5_000, |it| it.parse().unwrap());
    assert_eq!(failing_seed(None, seeds), None);
}

#[test]
fn every_rule_is_necessary() {
    let commits = [ReadAtLock, CommitAboveEntry, Ceiling, Recheck, Floor, RecheckFloor];
    let builds = [Enter(DeleteOnly), Enter(Retiring), FillConflicts, FillCeiling, CompareAndSet];
    let waits = [DeleteOnly, WriteOnly, Retiring, Abandoned].map(Wait);
    let copies = [TimestampFirst, ReadAfterFill, ReadWithinLease];
    for rule in [&commits[..], &builds, &waits, &copies].concat() {
        assert!(failing_seed(Some(rule), 200_000).is_some(), "nothing fails without {rule:?}");
    }
}
