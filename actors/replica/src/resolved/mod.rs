//! Resolved timestamps: how far each replica on a Store is known to be complete.
//!
//! ```text
//! PD's timestamp ─► round ─► Ledger ◄─ request ── each neighbouring Store
//!                              └────── update ──► Promises ─► stale read
//! ```
//! A round costs nothing for a leader that has slept since the last one. `docs/internals/resolved-timestamps.md` has the
//! rules, and `actors/src/resolved.rs` has the timer.
//!
//! | file | subject |
//! |---|---|
//! | `core/ledger.rs` | what this Store's leaders have promised, and whom they still have to tell |
//! | `core/promises.rs` | what the leaders of this Store's replicas have promised |
//! | `round.rs` | the steps of a round |
mod core;
mod round;

pub use self::core::{Ledger, Promises};

use parking_lot::{Mutex, RwLock};

/// A Store's part in resolving timestamps, shared with its readers.
#[derive(Debug)]
pub struct Resolved {
    pub ledger: Mutex<Ledger>,
    pub promises: RwLock<Promises>,
}

impl Resolved {
    /// Starts with no promises. `seed` must differ from that of the Store's earlier starts.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self { ledger: Mutex::new(Ledger::new(seed)), promises: RwLock::default() }
    }
}
