//! Reads entries that have left the cache without blocking the replica's thread.
//!
//! ```text
//!  raft-rs or the backlog asks for entries ─► "unavailable", and a LogFetch ─► worker reads a page
//!  the next flush asks again, and gets them ◄─ RegionCore::on_fetched ◄──────────────┘
//! ```
//! Only the question and its answer are part of the core's state and of a recording. A page is kept
//! until the end of the batch in which it arrived, so pages need no budget of their own.
use super::super::storage::entry_bytes;
use super::super::{Output, RegionCore};
use raft::eraftpb::Entry;
use std::collections::{BTreeMap, BTreeSet};
use troupe_storage::raft_log::RaftLog;
use troupe_types::{LogIndex, RegionId};

/// The entries that a fetch has read, or the reason why it failed.
pub(crate) type Page = Result<Vec<Entry>, String>;

/// A request for the entries in `[low, high)`, up to about `max_bytes`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogFetch {
    region: RegionId,
    low: LogIndex,
    high: LogIndex,
    max_bytes: u64,
    /// The value of [`Fetches::rewrites`] when the request was made.
    rewrites: u64,
}

impl LogFetch {
    /// Reads the entries. Blocks.
    pub(crate) fn read(self, log: &dyn RaftLog) -> Page {
        let entries = log.entries(self.region, self.low, self.high, self.max_bytes);
        entries.map_err(|error| troupe_storage::error::with_causes(&error))
    }
}

/// A replica's fetches, by their first index.
#[derive(Default)]
pub(super) struct Fetches {
    /// Not handed to the actor yet.
    new: Vec<LogFetch>,
    /// New or running.
    open: BTreeSet<LogIndex>,
    pages: BTreeMap<LogIndex, Page>,
    /// How often entries have been replaced. A page from before that may hold the old ones.
    rewrites: u64,
}

impl Fetches {
    /// Returns the first of the entries in `[low, high)`, or none if they have yet to be fetched.
    pub(super) fn entries(
        &mut self,
        region: RegionId,
        (low, high): (LogIndex, LogIndex),
        max_bytes: u64,
    ) -> Page {
        let Some(page) = self.pages.get(&low) else {
            if self.open.insert(low) {
                self.new.push(LogFetch { region, low, high, max_bytes, rewrites: self.rewrites });
            }
            return Ok(Vec::new());
        };
        let mut bytes = 0;
        let is_wanted = |entry: &&Entry| {
            bytes += entry_bytes(entry);
            entry.index < high.get() && (bytes <= max_bytes || entry.index == low.get())
        };
        Ok(page.as_ref().map_err(String::clone)?.iter().take_while(is_wanted).cloned().collect())
    }

    fn end_batch(&mut self) -> Vec<LogFetch> {
        if !self.pages.is_empty() {
            self.pages.clear();
        }
        std::mem::take(&mut self.new)
    }

    fn finish(&mut self, fetch: LogFetch, page: Page) {
        if fetch.rewrites == self.rewrites {
            self.open.remove(&fetch.low);
            self.pages.insert(fetch.low, page);
        }
    }

    /// Voids all pages, including those still being read.
    pub(super) fn forget(&mut self) {
        self.rewrites += 1;
        self.open.clear();
        self.pages.clear();
    }
}

impl<W> RegionCore<W> {
    /// Makes the core fetch entries for followers and for Apply, instead of reading them at once.
    pub(crate) fn fetch_in_background(&mut self) {
        self.node.mut_store().fetch_in_background();
    }

    /// Returns the fetches to start. Call after every flush.
    pub(crate) fn take_fetches(&mut self) -> Vec<LogFetch> {
        self.node.mut_store().log.fetches.get_mut().end_batch()
    }

    /// Takes the result of `fetch`. A flush must follow.
    pub(crate) fn on_fetched(&mut self, fetch: LogFetch, page: Page) {
        self.node.mut_store().log.fetches.get_mut().finish(fetch, page);
    }

    /// Asks again for the entries that were unavailable.
    pub(in super::super) fn retry_fetches(&mut self, out: &mut Vec<Output<W>>) {
        let Some(awaited) = self.node.mut_store().take_awaited() else { return };
        self.resume_feeding(&awaited, out);
        if self.is_leader() {
            let (me, all) = (self.me.id.get(), self.node.raft.prs().iter());
            let waiting = all.filter(|(id, one)| **id != me && awaited.contains(&one.next_idx));
            for id in waiting.map(|(id, _)| *id).collect::<BTreeSet<u64>>() {
                self.resume_sending(id);
            }
        }
    }

    /// Sends entries until the follower has them all, may get no more, or needs another fetch.
    fn resume_sending(&mut self, to: u64) {
        let raft = &mut self.node.raft;
        let mut sent_from = None;
        while let Some(next) = raft.prs().get(to).map(|one| one.next_idx)
            && next <= raft.raft_log.last_index()
            && sent_from.replace(next) != Some(next)
        {
            raft.send_append(to);
        }
    }
}

#[cfg(test)]
mod tests;
