//! TxnScheduler: executes transaction commands for the Regions that a Store leads.
//!
//! Place: store → txn-scheduler, one per thread. Restarted after a crash: the commands it held fail
//! with an unknown outcome, and the next incarnation starts once nothing is in flight (see
//! `flights.rs`). More than three crashes in ten minutes terminate the process.
//!
//! ```text
//!  gateway ─ Submit ─► TxnScheduler ─ job ─► worker: snapshot, pure command
//!                       ▲   latches            │
//!                       │                      ├─ Propose, in this term only ─► RegionPeer
//!                       ├─ Done, NoEffect ─────┤                                   │
//!                       │                      └─ ReadIndex, if nothing changes    │
//!                       │                         and there is no lease            ▼
//!  gateway ◄── reply ───┴──────────────────── Done ◄───────────────── Apply: written to the engine
//! ```
//! A command costs one message in, one job, one proposal and one message back. The component that
//! learns the outcome replies directly to the gateway. The scheduler does the worker's part itself
//! if a command is small and its rows are in memory.
//!
//! | file | subject |
//! |---|---|
//! | [`core`] | pure: latches, lock waits, in-memory locks, admission, deadlines |
//! | [`concurrency`] | state shared by readers and committing transactions |
//! | [`execute`] | running and completing a command |
//! | [`flights`] | in-flight commands and unknown outcomes |
//! | `shards.rs` | how the Regions are divided among a Store's schedulers |
//! | `messages.rs`, `actor.rs` | messages, and the thin actor |
//!
//! Pessimistic locks may be held only in memory. They are replicated before a leader transfer, split
//! or merge (`region_peer/actor/hand_over.rs`), but lost if the leader or this actor crashes. At worst,
//! a lost lock causes a conflict: the prewrite recreates it if the key has no newer commit.
//!
//! | to change | see |
//! |---|---|
//! | which commands run concurrently | `core/latches.rs` |
//! | which waiter a released lock wakes | `core/waiting.rs`, the commands' `Executed::released` |
//! | whose turn it is on a busy key | `core/turns.rs` |
//! | when a commit timestamp may be chosen | `core/max_ts.rs`, `concurrency.rs` |
//! | what a split or merge does to locks and waits | `core/tenures.rs` |
//! | how a Region error affects latches | `execute/conclude.rs`, `flights.rs` |
mod actor;
pub mod concurrency;
pub mod core;
pub mod execute;
pub mod flights;
mod messages;
mod shards;

pub use actor::{SchedulerParts, TxnScheduler};
pub use concurrency::ConcurrencyManager;
pub use core::SchedulerOptions;
pub use messages::{SchedulerMessage, Waiter};
pub use shards::start;

use std::sync::Arc;
use troupe_runtime::cell::Port;
use troupe_runtime::env::Env;

/// A handle to a Store's scheduler. It remains valid across restarts.
#[derive(Clone, Debug)]
pub struct SchedulerHandle {
    pub port: Port<SchedulerMessage>,
    /// One entry for each shard.
    flights: Arc<[Arc<flights::Flights>]>,
}

impl SchedulerHandle {
    /// Waits until every command now executing or proposed has either been applied here or can no
    /// longer take effect in a term that this Store leads. Covers all Regions, because a command
    /// names the Region that held its keys when it began.
    pub async fn until_drained(&self, env: &Env) {
        // All at once, or the wait for one shard would add later commands to the wait for the next.
        let all = self.flights.iter().map(|flights| async move {
            flights.until_earlier_drained().await;
            let doubtful = flights.doubts();
            while !flights.doubts().is_disjoint(&doubtful) {
                env.spawner.sleep(actor::DOUBT_CHECK_INTERVAL).await;
            }
        });
        futures::future::join_all(Vec::from_iter(all)).await;
    }
}

#[cfg(test)]
pub(crate) mod tests;
