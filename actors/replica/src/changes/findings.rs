//! The results of recent scans for changes, so that watches which resume together need only one.
//!
//! A scan that meets no lock is final: no change of its keys will ever appear in its window. So a
//! finding stays true whoever leads the Region, and needs no invalidation.
use super::Journal;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use troupe_types::changes::{ChangeId, Listing};
use troupe_types::{Footprint, KeyRange};

const MAX_FINDINGS: usize = 1024;
const MAX_BYTES: u64 = 8 << 20;

/// All changes of some keys in a window.
#[derive(Debug)]
pub(crate) struct Finding {
    range: KeyRange,
    listing: Listing,
}

impl Finding {
    fn bytes(&self) -> u64 {
        self.range.footprint() + self.listing.bytes()
    }

    /// Adds the changes in the first part of `range` to `listing`, and returns that part. The window ends
    /// where the finding's does, unless `journal` has the rest.
    pub(crate) fn list(
        &self,
        range: &KeyRange,
        journal: &Journal,
        listing: &mut Listing,
    ) -> Option<KeyRange> {
        let (part, end) = (range.intersect(&self.range)?, &self.listing.window().end);
        if journal.is_complete(&part, end.ts) {
            let mut later = Listing::new(end.clone()..listing.window().end.clone(), MAX_BYTES);
            journal.list(&part, &mut later);
            listing.merge(later);
        } else {
            listing.shorten(end);
        }
        let ids = self.listing.ids().filter(|id| part.contains(&id.key));
        ids.for_each(|id| listing.add(id.clone()));
        Some(part)
    }
}

/// A Store's latest findings.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    kept: VecDeque<Arc<Finding>>,
    bytes: u64,
}

impl Findings {
    /// Records that `listing` is complete for `range`.
    pub(crate) fn keep(&mut self, range: KeyRange, listing: Listing) {
        let finding = Finding { range, listing };
        self.bytes += finding.bytes();
        self.kept.push_back(Arc::new(finding));
        while (self.kept.len() > MAX_FINDINGS || self.bytes > MAX_BYTES)
            && let Some(oldest) = self.kept.pop_front()
        {
            self.bytes -= oldest.bytes();
        }
    }

    /// Returns the latest finding that covers the start of both `range` and `window`.
    pub(crate) fn find(&self, range: &KeyRange, window: &Range<ChangeId>) -> Option<Arc<Finding>> {
        let covers = |it: &&Arc<Finding>| {
            it.range.contains(&range.start) && it.listing.window().contains(&window.start)
        };
        self.kept.iter().rev().find(covers).cloned()
    }
}
