//! Decides when and how the batches of an import are written.
//!
//! An import starts with ordinary writes. Once it has proved large, it gathers its batches into runs.
//! A write waits if any of its keys is in flight in an earlier one, so the last line for a key wins.
use super::batch::{Batch, Outcome};
use super::resume::Point;
use super::run::Run;
use super::{IN_FLIGHT, Status, Stopped};
use crate::error::Problem;
use crate::gate::answer::offload;
use crate::gate::call::Call;
use crate::services::space::Space;
use futures::StreamExt;
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use troupe_actors::client::access::Caller;
use troupe_actors::client::memory::MemoryShare;
use troupe_types::command::RawChecksum;
use troupe_types::raw_value::value_hash;
use troupe_types::{Class, Footprint, Moment};

/// An import is large once its rows have taken this much memory.
const LARGE_BYTES: u64 = 1 << 20;
const RUN_BYTES: u64 = 4 << 20;
const IN_FLIGHT_BYTES: u64 = 2 * RUN_BYTES;
/// After a run was refused, this much is written in ordinary batches before the next try.
const UNSUITABLE_BYTES: u64 = 16 * RUN_BYTES;
/// How long batches wait for a slow client to fill their run.
pub(super) const LINGER: Duration = Duration::from_secs(1);

/// Runs and sorting only save time, so they stay well away from the amounts of memory at which
/// requests are refused. For a user with limits, that is a quarter of the node's.
pub(super) fn room_bytes(call: &Call) -> u64 {
    let is_limited = matches!(call.caller(), Caller::User(it) if it.is_limited());
    call.state.parts.config.limits.in_flight_bytes.bytes() / if is_limited { 8 } else { 2 }
}

pub(super) fn has_room(call: &Call) -> bool {
    call.service().memory().bytes() < room_bytes(call)
}

/// Batches that wait to become a run.
struct Gathered {
    batches: Vec<Batch>,
    memory: Arc<MemoryShare>,
    due: Moment,
}

/// What a write occupies while it is in flight.
pub(super) struct Slot {
    number: u64,
    bytes: u64,
    hashes: Vec<u64>,
}

pub(super) enum Event {
    Written(Slot, Outcome),
    RunIsDue,
}

pub(super) struct Writer {
    call: Rc<Call>,
    space: Space,
    gathered: Option<Gathered>,
    /// The footprint of all batches so far.
    received: u64,
    /// Batches are gathered once `received` has reached this.
    gather_from: u64,
    in_flight: FuturesUnordered<LocalBoxFuture<'static, (Slot, Outcome)>>,
    bytes_in_flight: u64,
    keys_in_flight: HashSet<u64>,
    started: u64,
    /// For each write that `status` does not cover yet: what it completes, and whether it has succeeded.
    unreported: BTreeMap<u64, (Point, bool)>,
    done: Rc<Cell<RawChecksum>>,
    pub(super) status: Rc<RefCell<Status>>,
    /// Whether any rows were, or may have been, written.
    pub(super) has_written: bool,
}

impl Writer {
    /// Creates a writer that adds the acknowledged rows to `done`.
    pub(super) fn new(call: Rc<Call>, space: Space, done: Rc<Cell<RawChecksum>>) -> Self {
        Self {
            call,
            space,
            gathered: None,
            received: 0,
            gather_from: LARGE_BYTES,
            in_flight: FuturesUnordered::new(),
            bytes_in_flight: 0,
            keys_in_flight: HashSet::new(),
            started: 0,
            unreported: BTreeMap::new(),
            done,
            status: Rc::default(),
            has_written: false,
        }
    }

    /// Takes the next batch, and waits while too much is in flight.
    pub(super) async fn push(&mut self, batch: Batch) -> Result<(), Stopped> {
        if batch.rows.is_empty() {
            return Ok(());
        }
        let memory = self.call.context.memory.sibling();
        memory.hold(batch.bytes as u64);
        let (before, bytes) = (self.received, batch.rows.footprint());
        self.received += bytes;
        if before < self.gather_from || !self.call.service().can_ingest() || !has_room(&self.call) {
            self.start_run().await?;
            return self.start_batch(batch, memory, before >= LARGE_BYTES).await;
        }
        if self.gathered.as_ref().is_some_and(|it| it.memory.bytes() + bytes > RUN_BYTES) {
            self.start_run().await?;
        }
        memory.hold(0);
        let due = self.call.state.parts.env.now().after(LINGER);
        let gathered = self.gathered.get_or_insert(Gathered { batches: Vec::new(), memory, due });
        gathered.memory.hold(gathered.memory.bytes() + bytes);
        gathered.batches.push(batch);
        Ok(())
    }

    async fn start_batch(
        &mut self,
        batch: Batch,
        memory: Arc<MemoryShare>,
        is_bulk: bool,
    ) -> Result<(), Stopped> {
        let slot = self.reserve(std::slice::from_ref(&batch), memory.bytes()).await?;
        let (call, space) = (self.call.clone(), self.space);
        self.in_flight.push(Box::pin(async move {
            if is_bulk {
                (slot, batch.write_as_bulk(&call, space, memory).await)
            } else {
                (slot, batch.write(&call, space, memory).await)
            }
        }));
        Ok(())
    }

    /// Starts to write the gathered batches, if there are any.
    pub(super) async fn start_run(&mut self) -> Result<(), Stopped> {
        let Some(Gathered { batches, memory, .. }) = self.gathered.take() else { return Ok(()) };
        let (slot, line) = (self.reserve(&batches, memory.bytes()).await?, batches[0].first_line);
        let sorted = offload(&self.call, move || Ok(Run::sort(batches))).await;
        let run = sorted.map_err(|problem| self.stopped(problem, line))?;
        let (call, space) = (self.call.clone(), self.space);
        self.in_flight.push(Box::pin(async move { (slot, run.write(&call, space, memory).await) }));
        Ok(())
    }

    /// Waits until there is capacity for `batches` and none of their keys is in flight. While memory is
    /// scarce, there is capacity for only one write, so that parallel imports leave some to other requests.
    async fn reserve(&mut self, batches: &[Batch], bytes: u64) -> Result<Slot, Stopped> {
        let rows = batches.iter().flat_map(|batch| &batch.rows);
        let hashes = Vec::from_iter(rows.map(|row| value_hash(&row.key)));
        if hashes.iter().any(|hash| self.keys_in_flight.contains(hash)) {
            self.drain().await?;
        }
        while (self.in_flight.len() >= IN_FLIGHT
            || self.bytes_in_flight + bytes > IN_FLIGHT_BYTES
            || !has_room(&self.call))
            && let Some((slot, outcome)) = self.in_flight.next().await
        {
            self.note(&slot, outcome)?;
        }
        self.bytes_in_flight += bytes;
        self.keys_in_flight.extend(&hashes);
        self.started += 1;
        self.unreported.insert(self.started, (batches[batches.len() - 1].completes.clone(), false));
        Ok(Slot { number: self.started, bytes, hashes })
    }

    /// Drives the writes until `work` ends. If that fails, the import stops at `line`.
    pub(super) async fn beside<T>(
        &mut self,
        work: impl Future<Output = Result<T, Problem>>,
        line: u64,
    ) -> Result<T, Stopped> {
        tokio::pin!(work);
        loop {
            tokio::select! {
                biased;
                ended = &mut work => return ended.map_err(|problem| self.stopped(problem, line)),
                Some((slot, outcome)) = self.in_flight.next() => self.note(&slot, outcome)?,
            }
        }
    }

    /// Drives the writes until there is something to [handle](Self::handle). Cancel safe.
    pub(super) async fn next_event(&mut self) -> Event {
        if let Some((slot, outcome)) = self.in_flight.next().await {
            return Event::Written(slot, outcome);
        }
        let Some(gathered) = &self.gathered else { return std::future::pending().await };
        let env = &self.call.state.parts.env;
        env.spawner.sleep(gathered.due.since(env.now())).await;
        Event::RunIsDue
    }

    pub(super) async fn handle(&mut self, event: Event) -> Result<(), Stopped> {
        match event {
            Event::Written(slot, outcome) => self.note(&slot, outcome),
            Event::RunIsDue => self.start_run().await,
        }
    }

    /// Waits until every batch is written.
    pub(super) async fn flush(&mut self) -> Result<(), Stopped> {
        self.start_run().await?;
        self.drain().await
    }

    /// Waits for the writes in flight, which can fail in any order. Returns the earliest failure, so
    /// that all lines before it are written.
    pub(super) async fn stop(&mut self, mut first: Stopped) -> Stopped {
        while let Err(other) = self.drain().await {
            if other.line < first.line {
                first = other;
            }
        }
        Stopped { has_written: self.has_written, ..first }
    }

    async fn drain(&mut self) -> Result<(), Stopped> {
        while let Some((slot, outcome)) = self.in_flight.next().await {
            self.note(&slot, outcome)?;
        }
        Ok(())
    }

    fn note(&mut self, slot: &Slot, outcome: Outcome) -> Result<(), Stopped> {
        self.bytes_in_flight -= slot.bytes;
        for hash in &slot.hashes {
            self.keys_in_flight.remove(hash);
        }
        if self.keys_in_flight.is_empty() {
            // The table is not charged, and a silent client would keep it.
            self.keys_in_flight.shrink_to_fit();
        }
        if outcome.was_unsuitable {
            self.gather_from = self.received + UNSUITABLE_BYTES;
        }
        let failure = outcome.failed.as_ref().map(|(problem, _)| problem.code.class());
        self.has_written |= matches!(failure, Some(Class::Unknown | Class::Fatal));
        self.count(&outcome.sum);
        if let Some((problem, line)) = outcome.failed {
            return Err(self.stopped(problem, line));
        }
        self.unreported.entry(slot.number).and_modify(|(_, has_succeeded)| *has_succeeded = true);
        while let Some(first) = self.unreported.first_entry().filter(|first| first.get().1) {
            self.status.borrow_mut().reach(first.remove().0);
        }
        Ok(())
    }

    /// Counts rows as written.
    pub(super) fn count(&mut self, sum: &RawChecksum) {
        self.has_written |= sum.rows > 0;
        let mut done = self.done.get();
        done.merge(sum);
        self.done.set(done);
    }

    fn stopped(&self, problem: Problem, line: u64) -> Stopped {
        Stopped { problem, line, is_input: false, has_written: self.has_written }
    }
}
