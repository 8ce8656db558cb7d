//! Node configuration: typed sections, layering, units and validation.
//!
//! Every key is declared once, in [`sections`], with its default and its description; the sample
//! file, the list of known keys and the suggestions for typos are all derived from there.
//!
//! | file | subject |
//! |---|---|
//! | [`sections`] | all keys, by section |
//! | `table` | the macro that declares a section, and key metadata |
//! | [`units`] | sizes (`64MiB`) and durations (`250ms`) |
//! | [`layers`] | default < file < cluster < environment < flag, and which of them set a key |
//! | `sizing` | the values that follow from a node's cores and memory |
//! | `cluster` | which keys can be set for the whole cluster, and which of those need a restart |
//! | `listeners` | further ports for TiKV's clients |
//! | `log_filter` | the syntax of `log.level` |
//! | [`validate`](mod@validate) | range checks and rules that span several keys |
//! | [`sample`](mod@sample) | the commented sample file |
//!
//! ```
//! use troupe_config::layers::Layers;
//!
//! let mut layers = Layers::new();
//! layers.file("troupe.toml", "[raft]\ntick = \"500ms\"\nlease = \"4s\"").unwrap();
//! layers.flag("--http", "node.http-address", "127.0.0.1:8080").unwrap();
//! let loaded = layers.load().unwrap();
//! assert_eq!(loaded.config.raft.tick.as_millis(), 500);
//! assert_eq!(loaded.config.node.http_address, "127.0.0.1:8080");
//! ```
mod cluster;
mod error;
mod fast_clock;
mod file;
pub mod layers;
mod listeners;
mod log_filter;
mod open_files;
pub mod sample;
pub mod sections;
mod sizing;
mod table;
pub mod units;
pub mod validate;

pub use cluster::{Combined, Scope, check_key};
pub use error::{ConfigError, Finding, UnknownKey};
pub use layers::{Explained, Layers, Loaded, Origin};
pub use listeners::TikvListener;
pub use open_files::Sockets;
pub use sections::{
    ActorsConfig, ClusterConfig, Config, EncryptionConfig, HttpConfig, LimitsConfig, LogConfig,
    LogFormat, NodeConfig, PdConfig, RaftConfig, RegionsConfig, ScheduleConfig, SnapshotConfig,
    StorageConfig, TikvApi,
};
pub use sizing::{Machine, Threads};
pub use table::{KeyInfo, Kind, SectionInfo};
pub use units::ByteSize;

#[cfg(test)]
mod tests;
