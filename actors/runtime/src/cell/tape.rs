//! A tape holds a checkpoint of an actor's core and the events since, from which it can be replayed.
//!
//! It has two parts that each begin with a checkpoint. A new checkpoint replaces the older part, so
//! the tape always reaches back at least one whole part.
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use troupe_types::codec;

/// The largest size of one part.
const MAX_PART_BYTES: u64 = 8 << 20;

/// The content of a tape. Both fields are read with [`codec::take`].
#[derive(Clone, Serialize, Deserialize)]
pub struct Replayable {
    pub checkpoint: Bytes,
    pub events: Bytes,
}

#[derive(Default)]
struct Part {
    bytes: Vec<u8>,
    checkpoint_length: usize,
}

pub(super) struct Tape {
    older: Part,
    newer: Part,
    /// The memory of all tapes on the node, its limit, and this tape's share.
    total: Arc<AtomicUsize>,
    limit: usize,
    charged: usize,
}

impl Tape {
    pub(super) fn new(total: Arc<AtomicUsize>, limit: usize) -> Self {
        Self { older: Part::default(), newer: Part::default(), total, limit, charged: 0 }
    }

    /// Begins a new part. After `false`, the tape is unusable.
    pub(super) fn checkpoint(&mut self, core: &impl Serialize) -> bool {
        std::mem::swap(&mut self.older, &mut self.newer);
        self.newer.bytes.clear();
        self.newer.bytes.shrink_to(2 * self.older.bytes.len());
        let fits = self.total.load(Ordering::Relaxed) < self.limit && self.append(0, core);
        self.newer.checkpoint_length = self.newer.bytes.len();
        fits
    }

    /// Appends an event of at least `bytes`. After `false`, the tape is unusable.
    pub(super) fn append(&mut self, bytes: u64, event: &impl Serialize) -> bool {
        self.newer.bytes.len() as u64 + bytes <= MAX_PART_BYTES
            && codec::append(event, &mut self.newer.bytes).is_some()
            && self.charge(self.older.bytes.capacity() + self.newer.bytes.capacity())
    }

    /// Sets this tape's share of the memory. Returns `false` if it has grown beyond the limit.
    #[inline]
    fn charge(&mut self, bytes: usize) -> bool {
        let before = std::mem::replace(&mut self.charged, bytes);
        if bytes < before {
            self.total.fetch_sub(before - bytes, Ordering::Relaxed);
        }
        let more = bytes.saturating_sub(before);
        more == 0 || self.total.fetch_add(more, Ordering::Relaxed) + more <= self.limit
    }

    pub(super) fn content(&self) -> Replayable {
        let [older, newer] =
            [&self.older, &self.newer].map(|it| it.bytes.split_at(it.checkpoint_length));
        let checkpoint = if older.0.is_empty() { newer.0 } else { older.0 };
        Replayable {
            checkpoint: checkpoint.to_vec().into(),
            events: [older.1, newer.1].concat().into(),
        }
    }
}

impl Drop for Tape {
    fn drop(&mut self) {
        self.charge(0);
    }
}

#[cfg(test)]
mod tests;
