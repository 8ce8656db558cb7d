//! Finds the commits that a read with [`ReadIsolation::Current`] must not miss.
use super::keys::Ordered;
use super::reader::Reader;
use crate::engine::KvSnapshot;
use crate::error::StorageError;
use troupe_types::txn::{ReadIsolation, ReadView};
use troupe_types::{Key, ReadReply, Timestamp};

/// Returns the refusal of a point read, if it needs one. It names the latest commit, so that one retry will do.
pub(crate) fn refusal(
    snapshot: &dyn KvSnapshot,
    keys: &[Key],
    view: &ReadView,
) -> Result<Option<ReadReply>, StorageError> {
    if view.isolation != ReadIsolation::Current || planted!(NewerCommitOverlooked) {
        return Ok(None);
    }
    let (mut latest, mut refusal) = (view.ts, None);
    for key in keys {
        let newest = Reader::new(snapshot).newest_change(&Ordered::of(key), Timestamp::MAX)?;
        if let Some(version) = newest.filter(|it| it.commit_ts > latest) {
            latest = version.commit_ts;
            refusal = Some(ReadReply::Newer { key: key.clone(), commit_ts: latest });
        }
    }
    Ok(refusal)
}
