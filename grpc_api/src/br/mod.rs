//! TiDB's `BACKUP` and `RESTORE`, by the protocol and in the files of its tool BR.
//!
//! ```text
//! backup     rows of a Region ─► files ─► table ─► cipher ─► storage
//! Download   storage ─► cipher ─► a staged file of `import`
//! Ingest     staged files ─► table ─► rewrite ─► join ─► rows
//! ```
//! | module | subject |
//! |---|---|
//! | `backup`, `download` | the methods |
//! | `failure` | the errors that make BR try again or give up |
//! | `location`, `clients`, `storage` | the locations that a caller may name; their clients; their files |
//! | `cipher` | encryption |
//! | `table`, `record`, `raw` | RocksDB's format of a file, and TiKV's of its transactional and raw entries |
//! | `files` | rows become files, with TiKV's checksums and properties |
//! | `rewrite`, `join` | files become rows, with new keys |
//! | `log` | log backups, and restores to a point in time |
mod backup;
mod cipher;
mod clients;
mod download;
mod failure;
mod files;
mod join;
mod location;
pub(crate) mod log;
mod raw;
mod record;
mod rewrite;
mod storage;
mod table;
#[cfg(test)]
mod tests;

pub(crate) use backup::backup;
pub(crate) use download::{Download, download, rows, set_speed_limit};

use crate::proto::kvrpcpb::ApiVersion;
use crate::view::View;
use std::time::Duration;
use troupe_actors::client::kv_service::ServiceError;
use troupe_config::TikvApi;
use troupe_types::Code;

type Result<T> = std::result::Result<T, ServiceError>;

/// What the node keeps between requests.
#[derive(Default)]
pub(crate) struct BrState {
    backups: backup::Backups,
    downloads: download::Downloads,
    clients: clients::Clients,
    restores: log::Restores,
}

fn invalid(detail: impl Into<String>) -> ServiceError {
    ServiceError::new(Code::BadParameter, detail)
}

fn raw_port() -> ServiceError {
    invalid(
        "this port has only raw keys; use `br backup raw` and `br restore raw`, or another port",
    )
}

fn api_version(view: View) -> i32 {
    if view.api == TikvApi::V2 { ApiVersion::V2 } else { ApiVersion::V1 }.into()
}

/// Returns how long `bytes` take at a rate, where 0 means no limit.
fn transfer_time(bytes: u64, per_second: u64) -> Duration {
    Duration::from_micros((bytes * 1_000_000).checked_div(per_second).unwrap_or(0))
}
