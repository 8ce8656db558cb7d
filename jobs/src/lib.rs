//! Jobs that users start: backups, change feeds, restores and flashbacks. See ADR 27.
//!
//! Every job moves numbered batches from a source to a sink, and saves a checkpoint as it goes.
//!
//! | job | source | sink |
//! |---|---|---|
//! | backup | this cluster's rows, then its changes | backup files |
//! | feed | the same | JSON files, an HTTP endpoint, or another cluster |
//! | restore | backup files | this cluster |
//! | verification | backup files | nothing |
//! | flashback | this cluster's old values | this cluster |
//!
//! | module | subject |
//! |---|---|
//! | `job` | what is stored about a job; batches and checkpoints |
//! | `create`, `table`, `barrier` | checking new jobs; their rows and barriers |
//! | `runner`, `run` | the actor that starts a node's jobs; one run of one job |
//! | `plan`, `parts` | sharing a job among the nodes |
//! | `definitions` | the indexes, modules, users, rules and keyspaces in a backup |
//! | `fence` | keeping a paused or deleted job from writing |
//! | `foreign` | the work of other programs, which is only listed |
//! | `inherited` | the jobs that a clone must not run |
//! | `source`, `sink`, `shrink` | the two ends; smaller batches for a sink that needs them |
//! | `write` | applying changes to this cluster |
//! | `archive`, `format`, `folder`, `listing` | a backup's files; the bytes of one; where it belongs; finding backups |
//! | `outside` | the port to everything outside the cluster |
//! | `names`, `buckets` | what a location may be called; the clients and errors of object stores |
//! | `location`, `staging`, `http` | numbered files; creating them without hard links; the HTTP client |
#[macro_use(planted)]
extern crate troupe_storage;

mod archive;
mod barrier;
mod buckets;
mod create;
mod definitions;
mod fence;
mod folder;
mod foreign;
mod format;
mod homes;
mod http;
mod inherited;
mod job;
mod listing;
mod location;
mod names;
mod needs;
mod outside;
mod parts;
mod plan;
mod run;
mod runner;
mod shrink;
mod sink;
mod source;
mod staging;
mod table;
mod write;

pub use archive::BackupInfo;
pub use buckets::{is_refusal, unavailable};
pub use create::NewJob;
pub use definitions::{Records, Registry, Report, Takeover};
pub use foreign::{ForeignJob, Program};
pub use http::Connector;
pub use job::{Checkpoint, Destination, Job, Position, Remote, Rename, Secret, State, Task};
pub use listing::{BackupSummary, FoundBackup};
pub use names::{Bucket, Provider, literal_path};
pub use needs::needs_history;
pub use outside::{Endpoint, Outside, RealOutside};
pub use plan::JobDetails;
pub use run::is_transient;
pub use runner::start;
pub use table::{Action, Jobs, JobsParts};

type Result<T> = std::result::Result<T, troupe_actors::client::kv_service::ServiceError>;

fn fail<T>(code: troupe_types::Code, detail: impl Into<String>) -> Result<T> {
    Err(troupe_actors::client::kv_service::ServiceError::new(code, detail))
}

#[cfg(test)]
mod tests;
