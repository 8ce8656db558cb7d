//! `troupe recover`: rebuilds a cluster from the stopped survivors of a lost majority.
//!
//! ```text
//! each Store ─ collect ─► Report ─┐             ┌─► apply, on each Store
//!                                 ├─► Plan ─────┤
//! each Store ─ collect ─► Report ─┘             └─► what may be lost
//! ```
//! The survivors become a cluster with a new id, so neither a lost node nor a survivor that has yet
//! to apply the plan can take part in it. ADR 32 gives the reasons.
//!
//! | file | subject |
//! |---|---|
//! | [`core`] | reports, plans and the rules that lead from one to the other |
//! | `tail.rs` | how much of a Raft log counts |
//! | `collect.rs`, `apply.rs` | reading and rewriting one Store; shared with the simulator |
//! | `command.rs`, `describe.rs` | files, questions and output |
mod apply;
mod collect;
mod command;
pub mod core;
mod describe;
mod tail;

pub use apply::{apply, check};
pub use collect::collect;
pub use command::run;

use troupe_node::node::recovery::MANUAL;
use troupe_pd_actor::core::rows::BadRow;
use troupe_storage::StorageError;
use troupe_storage::error::with_causes;
use troupe_types::StoreId;

/// Why a plan cannot be made or applied.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    #[error("no Store was given")]
    NoStores,
    #[error("Store {0} was given twice; use only its newest directory or report")]
    Duplicate(StoreId),
    #[error("Stores {0} and {1} belong to different clusters")]
    Unrelated(StoreId, StoreId),
    #[error("Store {0} has been removed from the cluster; leave it out")]
    Removed(StoreId),
    #[error(
        "the plan does not list this Store {0} as a survivor; collect from all survivors and plan again"
    )]
    NotInPlan(StoreId),
    #[error(
        "the plan is out of date: Store {0} has changed since; stop all survivors, then collect and plan again"
    )]
    OutOfDate(StoreId),
    #[error("{0}")]
    BadRow(#[from] BadRow),
    #[error("{}", with_causes(.0))]
    Storage(#[from] StorageError),
}
