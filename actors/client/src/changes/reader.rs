//! Reads the changes of some ranges in order, a page at a time.
use super::History;
use super::history::PAGE_IDS;
use crate::memory::{MemoryShare, SMALL};
use crate::{CallOptions, ServiceError};
use std::collections::VecDeque;
use std::sync::Arc;
use troupe_types::changes::{Change, ChangeId, Listing, TxnChange};
use troupe_types::command::SMALL_READ;
use troupe_types::{Code, KeyRange, RangeSet, Timestamp};

/// A pass polls the Stores once it has made this many requests to Regions, and again each time that doubles.
const READS_BEFORE_POLL: u32 = 4;

/// The work on one window: first it is listed, then its values are fetched.
struct Pass {
    listing: Listing,
    /// Each range, and the position from which it has not been listed.
    unlisted: VecDeque<(KeyRange, ChangeId)>,
    reads: u32,
    has_polled: bool,
    page_ids: usize,
}

/// A position in the changes of some ranges. It keeps its progress if a read fails or is cancelled.
pub struct ChangeReader {
    pub(super) history: Arc<History>,
    ranges: Vec<KeyRange>,
    with_old: bool,
    ignores_drops: bool,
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
        let (history, ignores_drops) = (history.clone(), false);
        Self { history, ranges, with_old, ignores_drops, position, pass: None, memory, max_bytes }
    }

    /// Makes the reader go on after a drop, as if the dropped rows had never existed.
    #[must_use]
    pub fn ignoring_drops(self) -> Self {
        Self { ignores_drops: true, ..self }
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
    /// `SNAPSHOT_GONE` if the position is below the safe point, or before a drop in its ranges.
    pub async fn read(
        &mut self,
        upto: Timestamp,
        options: &CallOptions,
    ) -> Result<Vec<Change>, ServiceError> {
        Ok(self.read_with_txns(upto, options).await?.into_iter().map(|it| it.change).collect())
    }

    /// Like [`Self::read`], and also says which transaction made each change.
    pub async fn read_with_txns(
        &mut self,
        upto: Timestamp,
        options: &CallOptions,
    ) -> Result<Vec<TxnChange>, ServiceError> {
        let window = self.position.clone()..ChangeId::after(upto);
        if window.is_empty() {
            return Ok(Vec::new());
        }
        let pass = self.pass.get_or_insert_with(|| Pass {
            listing: Listing::new(window, self.max_bytes),
            unlisted: self
                .ranges
                .iter()
                .map(|range| (range.clone(), self.position.clone()))
                .collect(),
            reads: 0,
            has_polled: false,
            page_ids: PAGE_IDS,
        });
        let half_time = self.history.client.half_time(options);
        while !pass.unlisted.is_empty() {
            pass.list_more(&self.history, &self.memory, options).await?;
            if !self.memory.try_grow(pass.listing.bytes()) {
                pass.listing.limit(self.memory.bytes().max(SMALL));
            }
            if self.history.client.now() >= half_time {
                return Ok(Vec::new());
            }
        }
        if !self.ignores_drops {
            self.history.check_not_dropped(&self.ranges, self.position.resolved(), options).await?;
        }
        // Only now, because a listing may wait for a long time.
        self.history.client.reserve_memory(0, SMALL_READ / 2, options).await?;
        let fetched =
            self.history.fetch(&pass.listing, &mut pass.page_ids, self.with_old, options).await;
        let (count, mut changes) = match fetched {
            Ok(changes) => (changes.len(), changes),
            Err(error) => {
                let may_skip = self.ignores_drops && error.code == Code::DataNotReady;
                match pass.listing.ids().next().filter(|_| may_skip) {
                    Some(id) if self.history.is_erased(id, options).await? => (1, Vec::new()),
                    _ => return Err(error),
                }
            }
        };
        self.position = pass.listing.advance(count);
        self.memory.hold(pass.listing.bytes());
        self.pass.take_if(|pass| pass.listing.bytes() == 0);
        changes.retain(|it| it.change.kind().is_some());
        Ok(changes)
    }
}

impl Pass {
    /// A reply that covers only part of the window is continued. If it shortened the window instead, the ranges that need
    /// a scan would be scanned far more often.
    async fn list_more(
        &mut self,
        history: &History,
        memory: &MemoryShare,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        self.reads += 1;
        if !self.has_polled && self.reads >= READS_BEFORE_POLL && self.reads.is_power_of_two() {
            self.poll(history, memory, options).await;
            return Ok(());
        }
        let (mut range, from) = self.unlisted[0].clone();
        let window = from.clone()..self.listing.window().end.clone();
        let (found, rest) = if window.is_empty() {
            (Listing::new(window, 0), None)
        } else {
            history.list(&range, window, options).await?
        };
        self.unlisted.pop_front();
        if let Some(rest) = rest {
            range.end = rest.start.clone();
            self.unlisted.push_front((rest, from));
        }
        let end = self.listing.add_all(found);
        if end < self.listing.window().end {
            self.unlisted.push_back((range, end));
        }
        Ok(())
    }

    /// Lists as much as possible by asking the Stores instead of the Regions. Without a turn or enough memory,
    /// it ends the window early.
    async fn poll(&mut self, history: &History, memory: &MemoryShare, options: &CallOptions) {
        let (ranges, start) = (
            RangeSet::new(self.unlisted.iter().map(|it| it.0.clone())),
            self.listing.window().start.clone(),
        );
        let (mut reached, mut uncertain) = (start.clone(), RangeSet::default());
        let (client, mut turn) = (&history.client, None);
        while let Some((found, more)) =
            history.poll(&ranges, reached.clone()..self.listing.window().end.clone(), options).await
        {
            reached = self.listing.add_all(found);
            uncertain = RangeSet::new(uncertain.iter().chain(more.iter()).cloned());
            if reached >= self.listing.window().end || !memory.try_grow(self.listing.bytes()) {
                break;
            }
            if turn.is_none() {
                turn = client
                    .env
                    .within(client.half_time(options), history.poll_turns.acquire())
                    .await;
            }
            if turn.is_none() {
                break;
            }
        }
        if reached > start {
            self.listing.shorten(&reached);
            self.unlisted = uncertain.iter().map(|range| (range.clone(), start.clone())).collect();
            self.has_polled = true;
        }
    }
}
