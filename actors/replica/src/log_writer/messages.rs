//! How the cell delivers and records a LogWriter's messages, which are the inputs of its core.
use super::core::{Append, Input};
use troupe_runtime::cell::Delivery::{self, Must};
use troupe_runtime::cell::{Message, ReplyTo};
use troupe_storage::raft_log::RegionLogWrite;
use troupe_types::{Generation, RegionId, TraceTags};

/// The message type of a LogWriter.
pub type LogMessage = Input<ReplyTo<()>>;

impl LogMessage {
    /// Creates the request to persist write `number` of a replica's `generation`.
    #[must_use]
    pub fn append(
        region: RegionId,
        generation: Generation,
        number: u64,
        write: RegionLogWrite,
    ) -> Self {
        Self::AppendEntries(Append { region, generation, number, write, tags: TraceTags::NONE })
    }
}

impl Message for LogMessage {
    fn label(&self) -> (&'static str, Delivery) {
        match self {
            Self::AppendEntries(_) => ("AppendEntries", Must),
            Self::CompactLog(..) => ("CompactLog", Must),
            Self::ForgetLog(_) => ("ForgetLog", Must),
            Self::FenceLog(..) => ("FenceLog", Must),
            Self::BatchDone => ("BatchDone", Must),
            Self::DiskFull(_) => ("DiskFull", Must),
            Self::Retry | Self::Flush => unreachable!("only the actor itself produces this input"),
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::AppendEntries(append) => append.bytes(),
            _ => 0,
        }
    }

    fn detail(&self) -> [u64; 2] {
        match self {
            Self::AppendEntries(append) => [append.region.get(), append.number],
            _ => [0, 0],
        }
    }
}
