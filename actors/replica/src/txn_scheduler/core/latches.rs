//! Latches: commands that share a key run one at a time, in arrival order.
//!
//! Each key in use has a queue. A command joins all its queues on arrival and may run once it is at
//! the front of every one. All queues therefore agree on the order, so commands cannot deadlock.
//!
//! Queues are found by a 64-bit hash of the key. A fixed table of slots would not do: large commands
//! would always collide, and a command stuck in one Region would block the others.
use super::CommandId;
use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use troupe_types::{Key, RegionId};

/// A command with at least this many keys is large.
const LARGE_COMMAND_KEYS: usize = 128;
/// Maximum number of large commands that run at a time in one Region.
const LARGE_COMMAND_LANES: u64 = 4;

/// The latch queues of a Store.
#[derive(Debug, Default)]
pub struct Latches {
    /// The command at the front of each queue.
    holders: HashMap<u64, CommandId>,
    /// The commands behind it. Most keys have none, and so cost no allocation.
    waiters: HashMap<u64, VecDeque<CommandId>>,
}

/// The hashes of a command's keys, without duplicates.
pub type Slots = Vec<u64>;

/// Returns the slots that `keys` hash to.
#[must_use]
pub fn slots_of<'k>(keys: impl IntoIterator<Item = &'k Key>) -> Slots {
    let mut slots: Slots = keys.into_iter().map(slot).collect();
    slots.sort_unstable();
    slots.dedup();
    slots
}

/// Returns the slots of command `id`. A large command also latches one of its Region's few lanes,
/// so that a backlog of them waits here, and not in the worker's queue ahead of small commands.
#[must_use]
pub fn slots_of_command(id: CommandId, region: RegionId, keys: Vec<&Key>) -> Slots {
    let mut slots = slots_of(keys);
    if slots.len() >= LARGE_COMMAND_KEYS {
        let lane = slot((region, id % LARGE_COMMAND_LANES));
        if let Err(position) = slots.binary_search(&lane) {
            slots.insert(position, lane);
        }
    }
    slots
}

pub(super) fn slot(of: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(of)
}

impl Latches {
    /// Queues `id` in `slots` and returns the number of slots in which it must wait.
    pub fn enter(&mut self, id: CommandId, slots: &Slots) -> usize {
        let mut behind = 0;
        for slot in slots {
            if *self.holders.entry(*slot).or_insert(id) != id {
                self.waiters.entry(*slot).or_default().push_back(id);
                behind += 1;
            }
        }
        behind
    }

    /// Returns whether a command waits in any of `slots`.
    #[must_use]
    pub fn is_awaited(&self, slots: &Slots) -> bool {
        slots.iter().any(|slot| self.waiters.contains_key(slot))
    }

    /// Removes `id` from `slots`. Calls `next` with each command that moves to the front of a queue.
    pub fn leave(&mut self, id: CommandId, slots: &Slots, mut next: impl FnMut(CommandId)) {
        for slot in slots {
            let Entry::Occupied(mut holder) = self.holders.entry(*slot) else {
                unreachable!("a command leaves only the queues it entered")
            };
            let Some(queue) = self.waiters.get_mut(slot) else {
                assert_eq!(holder.remove(), id, "invariant: a command is in all its queues");
                continue;
            };
            if *holder.get() == id {
                holder.insert(queue.pop_front().expect("invariant: no queue of waiters is empty"));
                next(*holder.get());
            } else {
                let position = queue.iter().position(|queued| *queued == id);
                queue.remove(position.expect("invariant: a command is in all its queues"));
            }
            if queue.is_empty() {
                self.waiters.remove(slot);
            }
        }
    }
}
