//! Keeps the logs that have no entries as single values of the Store's group.
//!
//! A raft-engine group takes about 2.5 KiB of memory however little it holds, and most Regions are
//! idle. A log is *parked* when its last entry is truncated, and its next write gives it a group
//! again. That write leaves the parked value behind, so a group always takes precedence.
//!
//! raft-engine may bring back a deleted value after a restart. It then looks like any other log that
//! a destroyed replica has left, and is removed again.
use super::{EngineRaftLog, STORE_GROUP};
use crate::error::StorageError;
use crate::raft_log::LogState;
use raft::eraftpb::HardState;
use raft_engine::{Command, LogBatch};
use serde::{Deserialize, Serialize};
use troupe_types::support::Pledge;
use troupe_types::{LogIndex, RegionId, Term, codec};

const PREFIX: u8 = b'r';

/// The state of a log whose entries are all committed and truncated.
#[derive(Serialize, Deserialize)]
struct Parked {
    term: u64,
    vote: u64,
    commit: u64,
    pledge: Option<Pledge>,
    last: (LogIndex, Term),
}

pub(super) fn key(region: RegionId) -> Vec<u8> {
    [&[PREFIX][..], &region.get().to_be_bytes()].concat()
}

/// Adds the changes that replace the Region's group with `state`.
pub(super) fn park(
    batch: &mut LogBatch,
    region: RegionId,
    state: LogState,
) -> Result<(), StorageError> {
    let HardState { term, vote, commit, .. } = state.hard_state;
    let parked = Parked { term, vote, commit, pledge: state.pledge, last: state.truncated };
    batch.put(STORE_GROUP, key(region), codec::encode(&parked)).map_err(StorageError::Log)?;
    batch.add_command(region.get(), Command::Clean);
    Ok(())
}

impl EngineRaftLog {
    pub(super) fn parked_state(&self, region: RegionId) -> Result<Option<LogState>, StorageError> {
        let Some(bytes) = self.engine.get(STORE_GROUP, &key(region)) else { return Ok(None) };
        let Parked { term, vote, commit, pledge, last } = codec::decode(&bytes)
            .map_err(|source| StorageError::Corrupt { what: "parked Raft log", source })?;
        let hard_state = HardState { term, vote, commit, ..HardState::default() };
        Ok(Some(LogState { hard_state, pledge, truncated: last, last_index: last.0 }))
    }

    /// Drops the group of every parked log once more. Otherwise, the purge after a failed one could
    /// free the only record of that, and a restart would bring back an outdated vote and pledge.
    pub(super) fn drop_parked_groups(&self) -> Result<(), StorageError> {
        let _appending = self.appending();
        let mut batch = LogBatch::default();
        for region in self.parked_regions().into_iter().filter(|it| !self.has_own_group(*it)) {
            batch.add_command(region.get(), Command::Clean);
        }
        self.write(batch, true)
    }

    pub(super) fn parked_regions(&self) -> Vec<RegionId> {
        let mut regions = Vec::new();
        let (start, end) = (Some(&[PREFIX][..]), Some(&[PREFIX + 1][..]));
        let scanned = self.engine.scan_raw_messages(STORE_GROUP, start, end, false, |key, _| {
            regions.extend(key.last_chunk().map(|id| RegionId(u64::from_be_bytes(*id))));
            true
        });
        scanned.expect("invariant: values are in memory");
        regions
    }
}
