//! Tracks the traces that log entries belong to, from proposal until they are applied.
//!
//! A flush does work for every message in the batch. Each message it sends must carry only the
//! traces of its own entries, or a trace in a busy Region would pick up unrelated messages.
//!
//! Every step of a split or merge is traced, under an id that PD's history also knows.
use crate::region_peer::core::{CommittedEntry, Output};
use crate::region_peer::{RegionPeer, Waiter};
use raft::eraftpb::{Entry, Message, MessageType};
use std::collections::VecDeque;
use troupe_runtime::cell::Cx;
use troupe_runtime::trace::{self, OpenSpan, SpanKind};
use troupe_types::range_change::RangeChange;
use troupe_types::trace::{merge_trace, split_trace};
use troupe_types::{Merge, Moment, Region, TraceTags};

/// Maximum number of entries whose traces are tracked; older ones are dropped.
const MAX_TRACKED_ENTRIES: usize = 256;

/// Trace tags of pending requests and unapplied entries.
#[derive(Default)]
pub(super) struct EntryTraces {
    /// Traces of the writes, or entries from the leader, that are not in the log yet.
    writes: TraceTags,
    /// The part of `writes` that the last flush did not propose.
    waiting: TraceTags,
    /// Whether `writes` were proposed by this replica.
    is_proposer: bool,
    /// Traces of the reads, or read-index heartbeats, received since the last flush.
    reads: TraceTags,
    logged: VecDeque<Logged>,
}

/// The last entry of a flush that included traced writes.
struct Logged {
    index: u64,
    /// When the entry was proposed, if by this replica.
    proposed: Option<Moment>,
    tags: TraceTags,
}

impl EntryTraces {
    /// Records the current message as a write.
    pub(super) fn add_write(&mut self) {
        self.is_proposer = true;
        self.writes.merge(&trace::current().tags);
    }

    /// Records the current message as a read.
    pub(super) fn add_read(&mut self) {
        self.reads.merge(&trace::current().tags);
    }

    /// Records the current message, which came from another replica.
    pub(super) fn add_received(&mut self, message: &Message) {
        if !message.entries.is_empty() {
            self.is_proposer = false;
            self.writes.merge(&trace::current().tags);
        } else if is_for_readers(message) {
            self.add_read();
        }
    }

    /// Records the entries that a flush at `now` appends to the log.
    pub(super) fn note<W>(&mut self, outputs: &[Output<W>], now: Moment) {
        if self.writes.is_empty() && self.logged.is_empty() {
            return;
        }
        for output in outputs {
            let Output::Persist { write, .. } = output else { continue };
            let entries = &write.entries;
            let (Some(first), Some(last)) = (entries.first(), entries.last()) else { continue };
            self.logged.retain(|logged| logged.index < first.index);
            if !self.writes.is_empty() {
                let (proposed, tags) = (self.is_proposer.then_some(now), self.writes.clone());
                self.logged.push_back(Logged { index: last.index, proposed, tags });
            }
        }
        self.logged.drain(..self.logged.len().saturating_sub(MAX_TRACKED_ENTRIES));
    }

    /// Returns the tags of the mailbox batch, and of the writes that have waited since an earlier one.
    pub(super) fn of_flush(&self) -> TraceTags {
        let mut tags = trace::current().tags;
        tags.merge(&self.waiting);
        tags
    }

    /// Clears the tags gathered for the flush that has just finished, unless its writes `must_wait`.
    pub(super) fn end_flush(&mut self, must_wait: bool) {
        if !must_wait {
            self.writes = TraceTags::NONE;
        }
        self.waiting = self.writes.clone();
        self.reads = TraceTags::NONE;
    }

    /// Returns the tags for a message that carries `entries`.
    pub(super) fn of_entries(&self, entries: &[Entry]) -> TraceTags {
        let mut tags = TraceTags::NONE;
        if let (Some(first), Some(last)) = (entries.first(), entries.last()) {
            let inside = |logged: &&Logged| (first.index..=last.index).contains(&logged.index);
            self.logged.iter().filter(inside).for_each(|logged| tags.merge(&logged.tags));
        }
        if tags.is_empty() { tags } else { trace::current().tags.only(&tags) }
    }

    /// Returns the tags for a message to another replica.
    pub(super) fn of_message(&self, message: &Message) -> TraceTags {
        match message.get_msg_type() {
            MessageType::MsgAppend => self.of_entries(&message.entries),
            MessageType::MsgAppendResponse => trace::current().tags,
            _ if is_for_readers(message) => self.reads.clone(),
            _ => TraceTags::NONE,
        }
    }
}

/// Returns whether `message` confirms leadership for reads: a heartbeat or response with a context.
fn is_for_readers(message: &Message) -> bool {
    !message.context.is_empty()
}

/// Returns the name of a step that `region` takes, and the id of its trace.
fn trace_of_step(change: &RangeChange, region: &Region) -> Option<(&'static str, u64)> {
    Some(match change {
        RangeChange::Split { children } => ("Split", split_trace(children.first()?.id)),
        RangeChange::Expect { source, .. } => ("Expect", merge_trace(*source)),
        RangeChange::Freeze { .. } => ("Freeze", merge_trace(region.id)),
        RangeChange::Seal => ("Seal", merge_trace(region.id)),
        RangeChange::Absorb { source } => ("Absorb", merge_trace(source.id)),
        RangeChange::Cancel => ("Cancel", merge_trace(region.id)),
        RangeChange::Fence(_) | RangeChange::Unfence => return None,
        RangeChange::Release => {
            let Merge::Expecting { source, .. } = region.merge else { return None };
            ("Release", merge_trace(source))
        }
    })
}

impl RegionPeer {
    /// If `outputs` log a step that this leader has proposed, records a span for it and returns the
    /// tags to perform them with.
    pub(super) fn trace_proposed_step(
        &mut self,
        outputs: &[Output<Waiter>],
        cx: &Cx<'_, Self>,
    ) -> Option<TraceTags> {
        let (change, region) = self.core.step_in(outputs)?;
        let (name, id) = trace_of_step(&change, region)?;
        // The steps of a merge lead to each other, so each needs a hop budget of its own.
        let causes = trace::current().tags.only(&TraceTags::start(id)).with_all_hops();
        let me = cx.entry().as_ref();
        let mut step = OpenSpan::begin(cx.env(), &causes, SpanKind::Call, "propose", me)?;
        (step.span.about, step.span.from) = (name.into(), Some(me.into()));
        self.traces.is_proposer = true;
        self.traces.writes.merge(&step.tags());
        Some(step.tags())
    }

    /// Returns the tags for sending `entries` to Apply. On the proposer, also records a commit span.
    pub(super) fn tags_of_committed<W>(
        &mut self,
        entries: &[CommittedEntry<W>],
        cx: &Cx<'_, Self>,
    ) -> TraceTags {
        let last = entries.last().map_or(0, |last| last.entry.index);
        let count = self.traces.logged.iter().take_while(|logged| logged.index <= last).count();
        let mut tags = TraceTags::NONE;
        let mut proposed = None;
        for logged in self.traces.logged.drain(..count) {
            proposed = proposed.or(logged.proposed);
            tags.merge(&logged.tags);
        }
        let causes = trace::current().tags.only(&tags);
        let Some(proposed) = proposed else { return causes };
        let me = cx.entry().as_ref();
        let commit = OpenSpan::begin(cx.env(), &causes, SpanKind::Commit, "commit", me);
        trace::tags_of(commit.map(|commit| commit.queued_at(proposed)).as_ref())
    }
}
