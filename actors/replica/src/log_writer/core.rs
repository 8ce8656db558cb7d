//! The pure core of the LogWriter: groups writes into one sync and acknowledges them afterwards.
//!
//! A round takes queued writes, oldest first, up to [`ROUND_BYTES`]; the rest wait for the next
//! round. This keeps each Region's writes in order and bounds the round that follows a stall:
//! raft-engine always rejects a batch of 2 GiB.
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use troupe_storage::raft_log::{Cut, LogBatch, RegionLogWrite};
use troupe_types::{Generation, LogIndex, RegionId, Term, TraceTags};

/// Maximum bytes of entries in one round, unless a single write is larger.
pub const ROUND_BYTES: usize = 64 * 1024 * 1024;

/// A single log write from one Region.
#[derive(Debug)]
pub struct Append {
    pub region: RegionId,
    pub generation: Generation,
    /// Sequence number of the write within `generation`.
    pub number: u64,
    pub write: RegionLogWrite,
    /// Traces waiting for this write. The LogWriter sets them when it receives the write.
    pub tags: TraceTags,
}

impl Append {
    pub(super) fn bytes(&self) -> usize {
        self.write.entries.iter().map(|entry| entry.data.len() + 64).sum()
    }
}

/// An input to the core, and the message type of a LogWriter. `F` is a fence waiter.
#[derive(Debug)]
pub enum Input<F> {
    /// RegionPeer → LogWriter: persist this write, in order within its Region. The reply is
    /// `EntriesPersisted`.
    AppendEntries(Append),
    /// RegionPeer → LogWriter: discard the Region's entries up to and including this one. Idempotent.
    CompactLog(RegionId, (LogIndex, Term)),
    /// Store → LogWriter: delete a destroyed Region's log and drop its queued writes. Idempotent.
    ForgetLog(RegionId),
    /// Supervisor → LogWriter: reply once the Region has no write or truncation queued or in flight.
    FenceLog(RegionId, F),
    /// Log thread → LogWriter: the in-flight batch is durable.
    BatchDone,
    /// Log thread → LogWriter: the disk is full; none of this batch was written.
    DiskFull(LogBatch),
    /// Retries the batch that hit a full disk.
    Retry,
    /// End of a mailbox batch.
    Flush,
}

/// An action for the actor to perform.
#[derive(Debug, PartialEq)]
pub enum Output<F> {
    /// Persist the work with one sync, then report `Done` or `DiskFull`.
    Write(Work),
    /// Notify a Region's peer that its writes up to `number` are durable.
    Persisted { region: RegionId, generation: Generation, number: u64, tags: TraceTags },
    /// The fenced Region has no writes left.
    Fenced(F),
    /// Feed back `Retry` after a short delay.
    RetryLater,
}

/// One round of the log thread: `compact` first, then `forget`, then `batch`.
#[derive(Debug, Default, PartialEq)]
pub struct Work {
    /// Written and synced.
    pub batch: LogBatch,
    /// Logs to truncate; needs no sync.
    pub compact: Vec<Cut>,
    /// Logs to delete; needs no sync.
    pub forget: Vec<RegionId>,
}

#[derive(Clone, Debug)]
struct Ack {
    generation: Generation,
    number: u64,
    tags: TraceTags,
}

/// Groups queued log writes into rounds, one in flight at a time.
#[derive(Debug)]
pub struct LogWriterCore<F> {
    queued: VecDeque<Append>,
    compact: BTreeMap<RegionId, (LogIndex, Term)>,
    forget: Vec<RegionId>,
    /// Acknowledgements to send when the current round finishes; `None` when idle.
    in_flight: Option<BTreeMap<RegionId, Ack>>,
    /// The Regions whose logs the current round truncates.
    truncating: BTreeSet<RegionId>,
    stalled: Option<LogBatch>,
    fences: Vec<(RegionId, F)>,
}

impl<F> Default for LogWriterCore<F> {
    fn default() -> Self {
        Self {
            queued: VecDeque::new(),
            compact: BTreeMap::new(),
            forget: Vec::new(),
            in_flight: None,
            truncating: BTreeSet::new(),
            stalled: None,
            fences: Vec::new(),
        }
    }
}

impl<F> LogWriterCore<F> {
    /// Processes `input` and appends the resulting actions to `out`.
    pub fn step(&mut self, input: Input<F>, out: &mut Vec<Output<F>>) {
        match input {
            Input::AppendEntries(append) => self.queued.push_back(append),
            Input::CompactLog(region, through) => {
                let furthest = self.compact.entry(region).or_default();
                *furthest = through.max(*furthest);
            }
            Input::ForgetLog(region) => {
                // Deletions run first in a round, so a queued write would recreate the log.
                self.queued.retain(|append| append.region != region);
                self.compact.remove(&region);
                self.forget.push(region);
            }
            Input::FenceLog(region, waiter) => self.fences.push((region, waiter)),
            Input::BatchDone => self.on_done(out),
            Input::DiskFull(batch) => {
                assert!(self.in_flight.is_some(), "disk full reported with no batch in flight");
                self.stalled = Some(batch);
                out.push(Output::RetryLater);
            }
            Input::Retry => {
                if let Some(batch) = self.stalled.take() {
                    out.push(Output::Write(Work { batch, ..Work::default() }));
                }
            }
            Input::Flush => self.start(out),
        }
        self.check_fences(out);
    }

    /// Returns the traces waiting for the current round.
    pub fn traces_in_flight(&self) -> TraceTags {
        let mut all = TraceTags::NONE;
        self.in_flight.iter().flat_map(BTreeMap::values).for_each(|ack| all.merge(&ack.tags));
        all
    }

    fn on_done(&mut self, out: &mut Vec<Output<F>>) {
        let acks = self.in_flight.take().expect("invariant: a round ends once");
        self.truncating.clear();
        if !planted!(AckBeforeSync) {
            Self::acknowledge(acks, out);
        }
    }

    fn acknowledge(acks: BTreeMap<RegionId, Ack>, out: &mut Vec<Output<F>>) {
        for (region, ack) in acks {
            let Ack { generation, number, tags } = ack;
            out.push(Output::Persisted { region, generation, number, tags });
        }
    }

    fn start(&mut self, out: &mut Vec<Output<F>>) {
        let is_idle = self.queued.is_empty() && self.compact.is_empty() && self.forget.is_empty();
        if self.in_flight.is_some() || is_idle {
            return;
        }
        // A round truncates first, but a cut may lie in a log that a queued write has yet to begin.
        let resets = self.queued.iter().filter(|append| append.write.reset_to.is_some());
        let later = resets.filter_map(|append| self.compact.remove_entry(&append.region)).collect();
        let compact = std::mem::replace(&mut self.compact, later);
        let mut acks: BTreeMap<RegionId, Ack> = BTreeMap::new();
        let mut writes: BTreeMap<RegionId, RegionLogWrite> = BTreeMap::new();
        for append in self.next_round() {
            let Append { region, generation, number, write, mut tags } = append;
            if let Some(earlier) = acks.get(&region) {
                tags.merge(&earlier.tags);
            }
            acks.insert(region, Ack { generation, number, tags });
            merge(writes.entry(region).or_default(), write);
        }
        if planted!(AckBeforeSync) {
            Self::acknowledge(acks.clone(), out);
        }
        self.in_flight = Some(acks);
        self.truncating = compact.keys().copied().collect();
        out.push(Output::Write(Work {
            batch: LogBatch { regions: writes.into_iter().collect() },
            compact: compact.into_iter().collect(),
            forget: std::mem::take(&mut self.forget),
        }));
    }

    /// Takes the oldest writes that fit in one round.
    fn next_round(&mut self) -> Vec<Append> {
        let mut bytes = 0;
        let fits = |append: &&Append| {
            let is_first = bytes == 0;
            bytes += append.bytes();
            is_first || bytes <= ROUND_BYTES
        };
        let count = self.queued.iter().take_while(fits).count();
        self.queued.drain(..count).collect()
    }

    fn check_fences(&mut self, out: &mut Vec<Output<F>>) {
        let mut waiting = Vec::new();
        for (region, waiter) in std::mem::take(&mut self.fences) {
            let is_busy = self.queued.iter().any(|append| append.region == region)
                || self.in_flight.as_ref().is_some_and(|acks| acks.contains_key(&region))
                || self.compact.contains_key(&region)
                || self.truncating.contains(&region);
            if is_busy {
                waiting.push((region, waiter));
            } else {
                out.push(Output::Fenced(waiter));
            }
        }
        self.fences = waiting;
    }
}

/// Merges `later` into `earlier`, with the same effect as writing them in order.
fn merge(earlier: &mut RegionLogWrite, later: RegionLogWrite) {
    if later.reset_to.is_some() {
        let hard_state = later.hard_state.or_else(|| earlier.hard_state.take());
        *earlier = RegionLogWrite { hard_state, pledge: later.pledge.or(earlier.pledge), ..later };
        return;
    }
    if let Some(first) = later.entries.first().map(|entry| entry.index) {
        earlier.entries.retain(|entry| entry.index < first);
        earlier.entries.extend(later.entries);
    }
    earlier.pledge = later.pledge.or(earlier.pledge);
    if later.hard_state.is_some() {
        earlier.hard_state = later.hard_state;
    }
}
