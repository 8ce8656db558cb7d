//! BR's log backups, and restores to a point in time. ADR 41 has the rules.
//!
//! ```text
//! br log start ─► a task in etcd ◄─ service ◄─ TiDB's advancer, which holds garbage collection
//!                                      └─► writer: changes ─► pack ─► storage ─► checkpoint in etcd
//!
//! br restore point ─► restore: storage ─► unpack ─► versions ─► rows
//! ```
//! | module | subject |
//! |---|---|
//! | `task` | pure: the task, its checkpoint and its errors in etcd |
//! | `service` | the advancer's calls, and the choice of the node that writes |
//! | `writer` | follows the changes, and stores them |
//! | `pack`, `unpack` | pure: changes become TiKV's files; its files become entries |
//! | `restore` | BR's calls during a restore |
//! | `versions` | entries that arrive in any order become rows |
mod pack;
mod restore;
mod service;
mod task;
#[cfg(test)]
mod tests;
mod unpack;
mod versions;
mod writer;

pub(super) use restore::Restores;
pub(crate) use restore::{apply, check_complete, configure, put_schema, space_of_put};
pub(crate) use service::serve;

use super::{Result, invalid};
use crate::view::View;
use troupe_actors::client::kv_service::ServiceError;
use troupe_config::TikvApi;

/// Starts the keys of TiDB's schema. BR reads those entries itself, and gives them new ids.
const SCHEMA_PREFIX: &[u8] = b"m";

/// BR knows no keyspaces in log backups.
fn check_api(view: View) -> Result<()> {
    if view.api == TikvApi::V1Txn {
        return Ok(());
    }
    Err(invalid("log backups need the port `tidb` or `v1-txn`; see docs/COMPATIBILITY.md"))
}

fn master_key_unsupported() -> ServiceError {
    invalid("log backups with --master-key are not supported; use --log.crypter.key-file")
}

/// Returns whether the same work may succeed later, without an operator's help.
fn may_pass(error: &ServiceError) -> bool {
    troupe_jobs::is_transient(error.code) && !troupe_jobs::is_refusal(error)
}
