//! All keys, by section. To add a key, declare it here: the sample file, suggestions, environment
//! variables and `explain` pick it up automatically.
mod actors;
mod encryption;
mod gc;
mod jobs;
mod limits;
mod node;
mod pd;
mod raft;
mod regions;
mod schedule;
mod storage;

pub use actors::ActorsConfig;
pub use encryption::EncryptionConfig;
pub use gc::GcConfig;
pub use jobs::JobsConfig;
pub use limits::{HttpConfig, LimitsConfig};
pub use node::{ClusterConfig, LogConfig, LogFormat, NodeConfig, TikvApi};
pub use pd::PdConfig;
pub use raft::RaftConfig;
pub use regions::RegionsConfig;
pub use schedule::ScheduleConfig;
pub use storage::{SnapshotConfig, StorageConfig};

use crate::table::SectionInfo;
use serde::{Deserialize, Serialize};

/// The complete configuration of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct Config {
    pub node: NodeConfig,
    pub cluster: ClusterConfig,
    pub raft: RaftConfig,
    pub storage: StorageConfig,
    pub encryption: EncryptionConfig,
    pub snapshot: SnapshotConfig,
    pub limits: LimitsConfig,
    pub actors: ActorsConfig,
    pub pd: PdConfig,
    pub regions: RegionsConfig,
    pub schedule: ScheduleConfig,
    pub gc: GcConfig,
    pub jobs: JobsConfig,
    pub http: HttpConfig,
    pub log: LogConfig,
}

impl Config {
    /// All sections, in the order of the sample file.
    pub const SECTIONS: [SectionInfo; 15] = [
        NodeConfig::INFO,
        ClusterConfig::INFO,
        RaftConfig::INFO,
        StorageConfig::INFO,
        EncryptionConfig::INFO,
        SnapshotConfig::INFO,
        LimitsConfig::INFO,
        ActorsConfig::INFO,
        PdConfig::INFO,
        RegionsConfig::INFO,
        ScheduleConfig::INFO,
        GcConfig::INFO,
        JobsConfig::INFO,
        HttpConfig::INFO,
        LogConfig::INFO,
    ];

    /// Renders the configuration as a TOML file that contains every key.
    #[must_use]
    pub fn to_toml(&self) -> String {
        crate::layers::as_table(self).to_string()
    }

    /// Looks up a section by name.
    #[must_use]
    pub fn section(name: &str) -> Option<SectionInfo> {
        Self::SECTIONS.into_iter().find(|section| section.name == name)
    }

    /// Returns the folder that holds local backups and feeds.
    #[must_use]
    pub fn jobs_directory(&self) -> std::path::PathBuf {
        self.jobs.directory.as_ref().map_or_else(|| self.node.data[0].join("files"), Into::into)
    }
}
