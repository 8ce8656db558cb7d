//! Reads the changes of some ranges in order, a page at a time.
use super::History;
use super::core::RangeSet;
use crate::client::kv_service::{CallOptions, ServiceError};
use crate::client::memory::{MemoryShare, SMALL};
use std::collections::VecDeque;
use std::sync::Arc;
use troupe_types::changes::{Change, ChangeId, Listing};
use troupe_types::{KeyRange, Timestamp};

/// A pass polls the Stores once it has made this many requests to Regions, and again each time that doubles.
const READS_BEFORE_POLL: u32 = 4;

/// The work on one window: first it is listed, then its values are fetched.
struct Pass {
    listing: Listing,
    unlisted: VecDeque<KeyRange>,
    reads: u32,
    has_polled: bool,
}

/// A position in the changes of some ranges. It keeps its progress if a read fails or is cancelled.
pub struct ChangeReader {
    pub(super) history: Arc<History>,
    ranges: Vec<KeyRange>,
    with_old: bool,
    position: ChangeId,
    pass: Option<Pass>,
    /// Holds the listing, which may grow to `max_bytes` if there is room.
    memory: Arc<MemoryShare>,
    max_bytes: u64,
}

impl ChangeReader {
    pub(crate) fn new(
        history: &Arc<History>,
        ranges: Vec<KeyRange>,
        (position, with_old): (ChangeId, bool),
        (memory, max_bytes): (Arc<MemoryShare>, u64),
    ) -> Self {
        Self { history: history.clone(), ranges, with_old, position, pass: None, memory, max_bytes }
    }

    /// Returns the position before which every change has been returned.
    #[must_use]
    pub fn position(&self) -> &ChangeId {
        &self.position
    }

    /// Skips the changes before `position`, which the caller got elsewhere.
    pub(super) fn skip_to(&mut self, position: ChangeId) {
        if position > self.position {
            (self.position, self.pass) = (position, None);
        }
    }

    /// Returns the next changes up to `upto`, which PD must have issued and which must not decrease. There may be
    /// none even if the position has not reached `upto`.
    ///
    /// # Errors
    /// `SNAPSHOT_GONE` if the position is below the safe point.
    pub async fn read(
        &mut self,
        upto: Timestamp,
        options: &CallOptions,
    ) -> Result<Vec<Change>, ServiceError> {
        let window = self.position.clone()..ChangeId::after(upto);
        if window.is_empty() {
            return Ok(Vec::new());
        }
        let pass = self.pass.get_or_insert_with(|| {
            let max_bytes =
                if self.memory.try_grow(self.max_bytes) { self.max_bytes } else { SMALL / 4 };
            Pass {
                listing: Listing::new(window, max_bytes),
                unlisted: self.ranges.clone().into(),
                reads: 0,
                has_polled: false,
            }
        });
        let half_time = self.history.client.half_time(options);
        while !pass.unlisted.is_empty() {
            pass.list_more(&self.history, options).await?;
            if self.history.client.now() >= half_time {
                return Ok(Vec::new());
            }
        }
        let mut changes = self.history.fetch(&pass.listing, self.with_old, options).await?;
        self.position = pass.listing.advance(changes.len());
        self.memory.hold(pass.listing.bytes());
        self.pass.take_if(|pass| pass.listing.bytes() == 0);
        changes.retain(|change| change.kind().is_some());
        Ok(changes)
    }
}

impl Pass {
    async fn list_more(
        &mut self,
        history: &History,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        self.reads += 1;
        if !self.has_polled && self.reads >= READS_BEFORE_POLL && self.reads.is_power_of_two() {
            let unlisted = RangeSet::new(self.unlisted.iter().cloned());
            if let Some(uncertain) = history.poll(&unlisted, &mut self.listing, options).await {
                (self.unlisted, self.has_polled) = (uncertain.iter().cloned().collect(), true);
            }
            return Ok(());
        }
        let (listing, rest) =
            history.list(&self.unlisted[0], self.listing.window().clone(), options).await?;
        self.listing.merge(listing);
        match rest {
            Some(rest) => self.unlisted[0] = rest,
            None => drop(self.unlisted.pop_front()),
        }
        Ok(())
    }
}
