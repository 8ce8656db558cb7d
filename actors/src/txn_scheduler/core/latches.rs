//! Latches: commands that share a key run one at a time, in arrival order.
//!
//! Each key hashes to a slot, and each slot is a queue. A command joins all its queues on arrival and
//! may run once it is at the front of every one. All queues therefore agree on the order, so commands
//! cannot deadlock. A hash collision only causes an unnecessary wait.
use super::CommandId;
use std::collections::VecDeque;
use troupe_types::Key;

/// A fixed-size table of latch queues.
#[derive(Debug)]
pub struct Latches {
    slots: Vec<VecDeque<CommandId>>,
}

/// A command's slots, sorted and deduplicated.
pub type Slots = Vec<u32>;

impl Latches {
    /// Creates a table with `slots` slots, which must be a power of two.
    #[must_use]
    pub fn new(slots: usize) -> Self {
        assert!(slots.is_power_of_two(), "the number of slots must be a power of two");
        Self { slots: vec![VecDeque::new(); slots] }
    }

    /// Returns the slots that `keys` hash to.
    #[must_use]
    pub fn slots_of<'k>(&self, keys: impl IntoIterator<Item = &'k Key>) -> Slots {
        let mask = u32::try_from(self.slots.len() - 1).unwrap_or(u32::MAX);
        let mut slots: Slots = keys.into_iter().map(|key| crc32c::crc32c(key) & mask).collect();
        slots.sort_unstable();
        slots.dedup();
        slots
    }

    /// Queues `id` in `slots` and returns the number of slots in which it must wait.
    pub fn enter(&mut self, id: CommandId, slots: &Slots) -> usize {
        let mut behind = 0;
        for slot in slots {
            let queue = &mut self.slots[*slot as usize];
            behind += usize::from(!queue.is_empty());
            queue.push_back(id);
        }
        behind
    }

    /// Returns the commands queued in `slots`, once for each slot they are in.
    pub fn queued(&self, slots: &Slots) -> impl Iterator<Item = CommandId> {
        slots.iter().flat_map(|slot| &self.slots[*slot as usize]).copied()
    }

    /// Removes `id`, which must be at the front of all of `slots`. Calls `next` with the new front
    /// of each queue.
    pub fn leave(&mut self, id: CommandId, slots: &Slots, mut next: impl FnMut(CommandId)) {
        for slot in slots {
            let queue = &mut self.slots[*slot as usize];
            let first = queue.pop_front();
            assert!(first == Some(id), "only the front command may leave a queue");
            if let Some(first) = queue.front() {
                next(*first);
            }
        }
    }
}
