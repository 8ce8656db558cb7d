//! How close the node is to `node.memory`. One actor measures it, and those who take on work read it.
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU8, AtomicU64};

/// What the node does about its memory, beyond shrinking its caches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pressure {
    #[default]
    None = 0,
    /// Writes of values wait a little.
    Slowing = 1,
    /// Writes of values are rejected as busy.
    Refusing = 2,
}

/// The latest measurement. It stays at zero in a process with several nodes.
#[derive(Debug, Default)]
pub struct MemoryBoard {
    used: AtomicU64,
    pressure: AtomicU8,
}

impl MemoryBoard {
    /// Records a measurement for all readers.
    pub fn post(&self, used_bytes: u64, pressure: Pressure) {
        self.used.store(used_bytes, Relaxed);
        self.pressure.store(pressure as u8, Relaxed);
    }

    /// Returns the bytes that the system cannot take back from the process.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.used.load(Relaxed)
    }

    /// Returns the current pressure. Cheap enough for every request.
    #[must_use]
    pub fn pressure(&self) -> Pressure {
        match self.pressure.load(Relaxed) {
            0 => Pressure::None,
            1 => Pressure::Slowing,
            _ => Pressure::Refusing,
        }
    }
}
