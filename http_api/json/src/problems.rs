//! Response bodies for the cluster's problems and its old locks.
use super::txn::id;
use super::txn::locks::LockOut;
use super::txn::when::WallTime;
use crate::convert::Convert;
use serde::Serialize;
use troupe_types::UnixMillis;
use troupe_types::key::keyspace_of;
use troupe_types::report::requests::{LockHolder, OldLocks};
use utoipa::ToSchema;

/// Something that is wrong with the cluster.
#[derive(Debug, Serialize, ToSchema)]
pub struct FindingOut {
    /// `pd_down`, `no_majority`, `store_down`, `node_silent`, `link_cut`, `disk_full`, `disk_stalled`, `replicas_halted`,
    /// `replicas_behind`, `slow_disk`, `sick_store`, `low_space`, `wrong_clock`, `certificate_expiring`,
    /// `actor_crashed`, `job_failing`, `old_locks`, `gc_stalled`, `mixed_versions`, `requests_failing`,
    /// `home_breached` or `two_regions`. More may be added.
    pub kind: &'static str,
    /// `critical` or `warning`.
    pub severity: &'static str,
    pub title: String,
    /// The evidence and the effect.
    pub why: String,
    pub next_step: String,
    /// The path of the dashboard's page that shows the cause, on any node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub page: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store: Option<u64>,
    /// The error behind it. Only administrators get this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A check that could not be made.
#[derive(Debug, Serialize, ToSchema)]
pub struct UncheckedOut {
    pub what: String,
    pub why: String,
}

/// What is wrong with the cluster.
#[derive(Debug, Serialize, ToSchema)]
pub struct ProblemsOut {
    #[schema(value_type = String, format = DateTime)]
    pub checked_at: WallTime,
    /// Most urgent first.
    pub items: Vec<FindingOut>,
    /// Unless this is empty, there may be more problems.
    pub unchecked: Vec<UncheckedOut>,
}

impl ProblemsOut {
    /// Converts `survey` for an administrator, or for a monitor.
    #[must_use]
    pub fn new<Survey, Via>(survey: Survey, is_admin: bool) -> Self
    where
        Self: Convert<(Survey, bool), Via>,
    {
        Self::convert((survey, is_admin))
    }
}

/// A transaction that has old locks.
#[derive(Debug, Serialize, ToSchema)]
pub struct LockHolderOut {
    /// The one of its locks that expires last.
    pub lock: LockOut,
    /// The keyspace of that lock.
    pub keyspace: Option<u32>,
    /// Number of its locks that were found. It may have more.
    pub locks: u64,
    /// Its id, if it is an interactive transaction.
    pub txn: Option<String>,
}

/// The transactions that have old locks.
#[derive(Debug, Serialize, ToSchema)]
pub struct OldLocksOut {
    /// Oldest first; at most 100.
    pub items: Vec<LockHolderOut>,
    /// Ids of the Stores that did not respond.
    pub silent: Vec<u64>,
}

impl OldLocksOut {
    /// Converts `old`, computing the age of its locks at `now`.
    #[must_use]
    pub fn new(old: &OldLocks, now: UnixMillis) -> Self {
        let item = |holder: &LockHolder| LockHolderOut {
            lock: LockOut::new(&holder.lock, now),
            keyspace: keyspace_of(&holder.lock.key),
            locks: holder.locks,
            txn: holder.session.as_ref().map(id::format),
        };
        let silent = old.silent.iter().map(|store| store.get()).collect();
        Self { items: old.holders.iter().map(item).collect(), silent }
    }
}
