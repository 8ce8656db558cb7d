//! The arguments and help texts of the client's commands. Each command is implemented in the top-level
//! module of the same name.
mod auth;
mod ctl;
mod debug;
mod geo;
mod index;
mod job;
mod kv;
mod lease;
mod module;
mod patch;
mod placement;
mod query;
mod top;
mod txn;

pub use auth::{AuthCommand, JoinTokenArgs, LimitArgs, RoleCommand, TokenCommand, UserCommand};
pub use ctl::{
    BarrierCommand, BoundaryCommand, CtlArgs, CtlCommand, GcCommand, KeepTogetherCommand,
    KeyRangeArgs, LockListArgs, LocksArgs, LocksCommand, NodeCommand, OperatorsArgs, PeerTarget,
    RegionCommand, RegionTarget, RegionsArgs, SpaceArgs, StoreCommand,
};
pub use debug::DebugCommand;
pub use geo::{HomeCommand, HomeKeys};
pub use index::IndexCommand;
pub use job::{ArchiveArgs, BackupCommand, JobCommand, JobName, JobsCommand, NewJobArgs};
pub use kv::{
    CasArgs, DelArgs, DeleteRangeArgs, ExportArgs, GetArgs, HistoryArgs, ImportOptions, KvArgs,
    KvCommand, PutArgs, ScanArgs, TakeArgs, TouchArgs,
};
pub use lease::{LeaseArgs, LeaseCommand};
pub use module::{ModuleArgs, ModuleCommand};
pub use patch::PatchArgs;
pub use placement::{ConfigCommand, PreviewArgs, RuleArgs, RuleCommand, SchedulerCommand};
pub use query::QueryArgs;
pub use top::TopArgs;
pub use txn::{TxnArgs, TxnBeginArgs, TxnCommand, TxnOpsArgs, TxnRunArgs, TxnSettingsArgs};

use troupe_terminal::cli::{RangeArgs, SpaceName};

#[cfg(test)]
pub(crate) mod tests;
