//! Store: one data directory with its engine, its Raft log and its replicas.
//!
//! Supervision path: node → store. The Store is essential: a crash aborts the process. It creates,
//! destroys and supervises the replicas, ticks them, truncates their logs, reports to PD and
//! carries out PD's instructions.
//!
//! ```text
//! node
//!  └─ store-1 ─┬─ log_writer, apply               essential: a crash aborts the process
//!              ├─ snapshot, split_check           restarted
//!              ├─ consistency, health             restarted
//!              └─ region-1 … region-n             restarted individually, from disk
//! ```
//! | file | subject |
//! |---|---|
//! | [`core`] | pure: which chores are due, what to do with a message for an unknown replica |
//! | [`recovery`] | loads a replica's initial state and repairs it after a crash |
//! | `messages.rs`, `actor.rs` | messages and the actor shell |
//! | `chores.rs` | disk work, run on the Store's worker |
//! | [`start`] | opens a Store and starts its actors |
//! | [`collector`] | schedules garbage collection |
//! | [`safe_point`] | which versions the Store still serves |
//! | [`dropped`] | which ranges have lost their history |
//! | [`space`] | handles a full disk |
//! | [`oracle_time`] | rejects timestamps that PD cannot have issued |
//! | [`serve`] | serves region-scoped requests on this Store |
//! | [`inbox`] | routes incoming messages to the replicas |
mod actor;
pub(crate) mod chores;
pub mod collector;
pub mod core;
pub mod dropped;
pub mod inbox;
mod messages;
pub mod oracle_time;
pub mod recovery;
pub(crate) mod rows;
pub mod safe_point;
pub mod serve;
pub mod slow_disk;
pub mod space;
pub mod start;
pub mod wake;

pub use actor::Store;
pub use messages::StoreMessage;
pub use oracle_time::OracleTime;
pub use safe_point::{SafePointRefusal, TxnSafePoint};
pub use start::{
    GcStats, StoreDisks, StoreHandle, StoreOptions, StoreParts, StoreSetup, StoredReplicas,
    create_system_region, find_replicas, start,
};

#[cfg(test)]
mod tests;
