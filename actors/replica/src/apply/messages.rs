//! The messages that Apply accepts. Its core only orders opaque tasks and jobs, so they are defined
//! here rather than as the core's input.
use super::actor::{Install, Removal};
use super::executor::{RegionOutcome, Task};
use super::install::{InstallError, Installation};
use troupe_runtime::cell::Delivery::{self, Must};
use troupe_runtime::cell::{Message, ReplyTo};
use troupe_types::{Generation, PeerId, RegionId};

/// The message type of Apply.
pub enum ApplyMessage {
    /// Work for the apply thread.
    Task(Task),
    /// RegionPeer → Apply: replace the Region's data. The reply is `SnapshotInstalled` or
    /// `SnapshotUnusable`. Also sent by a replica's supervisor to resume an unfinished installation.
    InstallSnapshot { generation: Generation, installation: Box<Installation> },
    /// RegionPeer, Store → Apply: the replica left its group; remove its data, and reply once the
    /// removal is durable.
    DestroyData { region: RegionId, peer: PeerId, reply: ReplyTo<()> },
    /// Supervisor → Apply: reply once the Region has no work queued or in progress.
    FenceApply { region: RegionId, reply: ReplyTo<()> },
    /// Apply thread → Apply: the round of this lane has finished.
    RoundDone(usize, Vec<RegionOutcome>),
    /// Bulk thread → Apply: the Region's entry with files is applied.
    IngestEnded(RegionId, Vec<RegionOutcome>),
    /// Installer thread → Apply: the installation finished, or the disk is full.
    InstallEnded { job: Install, result: Result<(), InstallError> },
    /// Installer thread → Apply: a replica's data was removed, or the disk is full.
    RemovalEnded { job: Removal, is_done: bool },
}

impl Message for ApplyMessage {
    fn label(&self) -> (&'static str, Delivery) {
        match self {
            Self::Task(Task::ApplyCommitted { .. }) => ("ApplyCommitted", Must),
            Self::Task(Task::SetQuarantine { .. }) => ("SetQuarantine", Must),
            Self::Task(Task::AdoptRegion { .. }) => ("AdoptRegion", Must),
            Self::Task(Task::CreateReplicas { .. }) => ("CreateReplicas", Must),
            Self::InstallSnapshot { .. } => ("InstallSnapshot", Must),
            Self::DestroyData { .. } => ("DestroyData", Must),
            Self::FenceApply { .. } => ("FenceApply", Must),
            Self::RoundDone(..) => ("RoundDone", Must),
            Self::IngestEnded(..) => ("IngestEnded", Must),
            Self::InstallEnded { .. } => ("InstallEnded", Must),
            Self::RemovalEnded { .. } => ("RemovalEnded", Must),
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Task(Task::ApplyCommitted { entries, .. }) => {
                entries.iter().map(|one| one.entry.data.len() + 64).sum()
            }
            _ => 0,
        }
    }

    fn detail(&self) -> [u64; 2] {
        match self {
            Self::Task(Task::ApplyCommitted { region, entries, .. }) => {
                [region.get(), entries.last().map_or(0, |last| last.entry.index)]
            }
            _ => [0, 0],
        }
    }
}
