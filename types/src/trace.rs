//! Trace context: the traces that a message belongs to and the spans that caused it.
use crate::ids::RegionId;
use serde::{Deserialize, Serialize};

/// Links a message to a trace and to the span that caused it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceTag {
    /// The trace id; never 0.
    pub id: u64,
    /// The span that sent the message; 0 at the start of a trace.
    pub cause: u64,
    /// Remaining hop budget, which keeps the trace bounded.
    pub hops_left: u8,
}

/// Hop budget of a new trace: enough to follow a write to its commit on all replicas and back.
pub const TRACE_HOPS: u8 = 24;

/// Maximum number of tags per message. Further tags are dropped.
pub const MAX_TAGS: usize = 16;

/// Returns the id of the trace of the split whose leftmost new Region is `child`.
///
/// Splits and merges outlast any request, and most have none. Their trace ids are derived from Region
/// ids, so that leaders and the history agree on them without passing them around.
#[must_use]
pub fn split_trace(child: RegionId) -> u64 {
    (0xaaaa << 48) | child.get()
}

/// Returns the id of the trace of every attempt to absorb `source`. See [`split_trace`].
#[must_use]
pub fn merge_trace(source: RegionId) -> u64 {
    (0xbbbb << 48) | source.get()
}

/// A message's trace tags. Almost always empty, in which case they cost nothing. Work that serves
/// several messages has one tag per cause, even if the causes are in the same trace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TraceTags(Vec<TraceTag>);

impl TraceTags {
    /// The tags of an untraced message.
    pub const NONE: Self = Self(Vec::new());

    /// Starts a new trace. `id` must not be 0.
    #[must_use]
    pub fn start(id: u64) -> Self {
        assert!(id != 0, "a trace id must not be 0");
        Self(vec![TraceTag { id, cause: 0, hops_left: TRACE_HOPS }])
    }

    /// Returns whether the message is untraced.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the tags as a slice.
    #[must_use]
    pub fn tags(&self) -> &[TraceTag] {
        &self.0
    }

    /// Returns the tags for an outgoing message, each with one hop fewer. Drops exhausted tags.
    #[must_use]
    pub fn next_hop(&self) -> Self {
        let left = self.0.iter().filter(|tag| tag.hops_left > 0);
        Self(left.map(|tag| TraceTag { hops_left: tag.hops_left - 1, ..*tag }).collect())
    }

    /// Returns the same tags with the hop budget of a new trace.
    #[must_use]
    pub fn with_all_hops(&self) -> Self {
        Self(self.0.iter().map(|tag| TraceTag { hops_left: TRACE_HOPS, ..*tag }).collect())
    }

    /// Adds the tags of another message in the same batch.
    pub fn merge(&mut self, other: &Self) {
        for tag in &other.0 {
            let same = |own: &&mut TraceTag| (own.id, own.cause) == (tag.id, tag.cause);
            if let Some(own) = self.0.iter_mut().find(same) {
                own.hops_left = own.hops_left.max(tag.hops_left);
            } else if self.0.len() < MAX_TAGS {
                self.0.push(*tag);
            }
        }
    }

    /// Returns tags for the same traces, attributed to the span `cause`.
    #[must_use]
    pub fn caused_by(&self, cause: u64) -> Self {
        let mut all = Self::NONE;
        for tag in &self.0 {
            all.merge(&Self(vec![TraceTag { cause, ..*tag }]));
        }
        all
    }

    /// Restricts these active tags to the traces in `wanted`. A wanted trace that is not active
    /// keeps its cause from `wanted`.
    #[must_use]
    pub fn only(&self, wanted: &Self) -> Self {
        let has = |tags: &Self, id: u64| tags.0.iter().any(|tag| tag.id == id);
        let acting = self.0.iter().filter(|tag| has(wanted, tag.id));
        let resting = wanted.0.iter().filter(|tag| !has(self, tag.id));
        Self(acting.chain(resting).copied().collect())
    }
}

#[cfg(test)]
mod tests;
