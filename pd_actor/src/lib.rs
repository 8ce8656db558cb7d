//! The Placement Driver (PD): members, ids, timestamps, Region routes, placement and balancing.
//!
//! PD stores its state as rows in the system Region, which is replicated by Raft like any other
//! Region. Every node runs one supervised [`PdActor`]. The actor on the node that leads the system
//! Region leads PD; the others redirect callers to it. Routes and statistics are never
//! persisted: a new leader rebuilds its view from heartbeats.
//!
//! | file | subject |
//! |---|---|
//! | [`core`] | all logic, as a pure state machine |
//! | [`actor`] | the thin actor: messages in, effects out |
//! | `clocks` | compares this node's clock with those of others |
//! | `schedulers` | one supervised actor for each scheduler and checker |
//! | [`system_region`] | reading and writing the rows |
//! | [`oracle`] | the shared timestamp window, which bypasses the mailbox |
//! | [`handle`] | [`start`], and the node's handle to PD |
//!
//! ```text
//!  gateway, Store ──► PdHandle ──PdCall──► PdActor ──► Core::step ──► Reply, UpdateDirectory
//!                        │                  │  ▲            │
//!        Timestamps      │           Status │  │ rows       │ LoadRows, WriteRows
//!                        ▼                  ▼  │            ▼
//!                    TsoOracle          RegionService: replica of Region 1 on a local Store
//! ```
pub mod actor;
mod clocks;
pub mod core;
pub mod handle;
pub mod oracle;
mod schedulers;
pub mod system_region;

pub use crate::core::{BootstrapPlan, MergeLimits, PdOptions};
pub use actor::{PdActor, PdCall, PdParts};
pub use handle::{PdHandle, start};
