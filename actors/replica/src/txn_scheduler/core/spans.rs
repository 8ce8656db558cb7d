//! Latches on ranges, for ingestions, which have too many keys to latch each.
//!
//! Two commands that may overlap get a latch of their own, which the earlier one holds. Latches thus
//! stay in the order of arrival, and commands that waited for the same range do not wait for each other.
use super::latches::{Slots, slot};
use super::{CommandId, SchedulerCore, Task};
use std::collections::BTreeMap;
use troupe_types::KeyRange;

/// The ranges of the ingestions that are queued or running.
#[derive(Debug, Default)]
pub(super) struct Spans {
    pub(super) ranges: BTreeMap<CommandId, KeyRange>,
    last_latch: u64,
}

impl<W> SchedulerCore<W> {
    /// Returns the further slots that the new command `id` must wait in because of ranges.
    pub(super) fn latch_spans(&mut self, id: CommandId, task: &Task<W>) -> Slots {
        let (span, keys) = (task.command.span(), task.command.keys());
        let overlaps = |range: &KeyRange| match span {
            Some(span) => range.intersect(span).is_some(),
            None => keys.iter().any(|key| range.contains(key)),
        };
        let ranges = &mut self.spans.ranges;
        let mut earlier = Vec::from_iter(ranges.iter().filter(|it| overlaps(it.1)).map(|it| *it.0));
        if let Some(span) = span {
            // Only the hashes of their keys are known here. A command that names another Region is
            // either applied before the keys move, or has no effect.
            let in_region = self.entries.iter().filter(|it| it.1.region == task.target.region);
            earlier.extend(in_region.map(|it| *it.0).filter(|id| !ranges.contains_key(id)));
            ranges.insert(id, span.clone());
        }
        earlier.into_iter().map(|holder| self.add_latch(holder)).collect()
    }

    fn add_latch(&mut self, holder: CommandId) -> u64 {
        self.spans.last_latch += 1;
        let slot = slot(("span", self.spans.last_latch));
        self.latches.enter(holder, &vec![slot]);
        let entry = self.entries.get_mut(&holder).expect("invariant: a holder has an entry");
        entry.slots.push(slot);
        slot
    }
}
