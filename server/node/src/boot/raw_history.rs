//! Whether the cluster keeps the history of raw keys. One node that disagreed would leave holes in it, so a
//! node learns the answer when it creates or joins the cluster, and stores it with its data.
use super::disks::Disk;
use troupe_storage::StorageError;
use troupe_storage::engine::{Cf, Durability, Modify, WriteBatch};

const KEY: &[u8] = b"history";

/// Must precede the node's identity on disk.
pub(super) fn store(disks: &[Disk], is_kept: bool) -> Result<(), StorageError> {
    // An interrupted first start may have stored another answer.
    if !is_kept && !load(disks)? {
        return Ok(());
    }
    let row = if is_kept {
        Modify::Put(Cf::Raft, KEY.into(), "raw".into())
    } else {
        Modify::Delete(Cf::Raft, KEY.into())
    };
    disks.iter().try_for_each(|disk| {
        disk.disks.engine.write(WriteBatch { changes: vec![row.clone()] }, Durability::Synced)
    })
}

pub(super) fn load(disks: &[Disk]) -> Result<bool, StorageError> {
    disks.iter().try_fold(false, |is_kept, disk| {
        Ok(is_kept || disk.disks.engine.get(Cf::Raft, KEY)?.is_some())
    })
}
