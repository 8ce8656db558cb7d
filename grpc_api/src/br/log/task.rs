//! A log backup's records in PD's etcd, below `/tidb/br-stream/`. Pure.
//!
//! | key | value | written by |
//! |---|---|---|
//! | `info/TASK` | `StreamBackupTaskInfo` | BR |
//! | `ranges/TASK/START` | the end of a range of keys | BR |
//! | `pause/TASK` | nothing | BR, the advancer, or a node that has met a lasting error |
//! | `storage-checkpoint/TASK/STORE` | a timestamp; the highest counts | the node that writes |
//! | `last-error/TASK/STORE` | `StreamBackupError` | the node that writes |
//! | `troupe-writer` | who writes, and until when | the node that writes |
use crate::etcd::Draft;
use crate::proto::backup::{StreamBackupError, StreamBackupTaskInfo};
use crate::proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest};
use crate::proto::mvccpb::KeyValue;
use bytes::Bytes;
use prost::Message;
use std::time::Duration;
use tonic::Status;
use troupe_types::key::prefix_end;
use troupe_types::{KeyRange, to_millis};

const ROOT: &str = "/tidb/br-stream/";
const WRITER: &str = "troupe-writer";
/// Another node takes over from a writer that has been silent for this long.
pub(super) const CLAIM_LENGTH: Duration = Duration::from_secs(15);

type Result<T> = std::result::Result<T, Status>;

pub(super) struct Task {
    pub(super) name: String,
    /// Tells this task from an earlier or later one of the same name.
    pub(super) revision: i64,
    /// `None` if the record is malformed.
    pub(super) info: Option<StreamBackupTaskInfo>,
    /// With keys as clients see them.
    pub(super) ranges: Vec<KeyRange>,
    pub(super) is_paused: bool,
    /// The storage has every change from the task's start up to this timestamp.
    pub(super) checkpoint: u64,
}

fn key(path: &str) -> Bytes {
    format!("{ROOT}{path}").into()
}

fn get(draft: &Draft<'_>, path: &str) -> Result<Option<KeyValue>> {
    Ok(draft.range(&RangeRequest { key: key(path), ..Default::default() })?.kvs.pop())
}

/// Returns the records in `folder`, whose name is removed from their keys.
fn list(draft: &Draft<'_>, folder: &str) -> Result<Vec<KeyValue>> {
    let prefix = key(folder);
    let all =
        RangeRequest { key: prefix.clone(), range_end: prefix_end(&prefix), ..Default::default() };
    let shorten = |it: KeyValue| KeyValue { key: it.key.slice(prefix.len()..), ..it };
    Ok(draft.range(&all)?.kvs.into_iter().map(shorten).collect())
}

fn put(draft: &mut Draft<'_>, path: &str, value: Vec<u8>) -> Result<()> {
    draft.put(&PutRequest { key: key(path), value: value.into(), ..Default::default() }).map(drop)
}

fn number(bytes: &[u8]) -> Option<u64> {
    bytes.try_into().ok().map(u64::from_be_bytes)
}

/// Returns all tasks. BR refuses to start a second one.
pub(super) fn all(draft: &Draft<'_>) -> Result<Vec<Task>> {
    let read = |record: KeyValue| {
        let name = String::from_utf8_lossy(&record.key).into_owned();
        let info = StreamBackupTaskInfo::decode(record.value).ok();
        let ranges = list(draft, &format!("ranges/{name}/"))?;
        let checkpoints = list(draft, &format!("storage-checkpoint/{name}/"))?;
        let start = info.as_ref().map_or(0, |it| it.start_ts);
        Ok(Task {
            revision: record.mod_revision,
            ranges: ranges.into_iter().map(|it| KeyRange::new(it.key, it.value)).collect(),
            is_paused: get(draft, &format!("pause/{name}"))?.is_some(),
            checkpoint: checkpoints.iter().filter_map(|it| number(&it.value)).fold(start, u64::max),
            name,
            info,
        })
    };
    list(draft, "info/")?.into_iter().map(read).collect()
}

/// Makes or keeps `writer` the one that writes, unless another is. That only saves work: two writers
/// would store the same changes twice.
pub(super) fn claim(draft: &mut Draft<'_>, writer: u64) -> Result<bool> {
    let (now, length) = (draft.now.physical_ms(), to_millis(CLAIM_LENGTH));
    let record = get(draft, WRITER)?.unwrap_or_default().value;
    let (holder, until) = record.split_at(record.len() / 2);
    let left = number(until).unwrap_or(0).saturating_sub(now);
    let is_ours = number(holder) == Some(writer);
    if left == 0 || (is_ours && left < length / 3 * 2) {
        put(draft, WRITER, [writer, now + length].map(u64::to_be_bytes).concat())?;
    }
    Ok(is_ours || left == 0)
}

impl Task {
    fn exists(&self, draft: &Draft<'_>) -> Result<bool> {
        let record = get(draft, &format!("info/{}", self.name))?;
        Ok(record.is_some_and(|it| it.mod_revision == self.revision))
    }

    /// Records that the storage has all changes up to `ts`, and forgets errors that have passed.
    pub(super) fn advance(&self, draft: &mut Draft<'_>, store: u64, ts: u64) -> Result<()> {
        let path = format!("storage-checkpoint/{}/{store}", self.name);
        if !self.exists(draft)? || get(draft, &path)?.and_then(|it| number(&it.value)) >= Some(ts) {
            return Ok(());
        }
        if get(draft, &format!("pause/{}", self.name))?.is_none() {
            let key = key(&format!("last-error/{}/", self.name));
            let range_end = prefix_end(&key);
            draft.delete(&DeleteRangeRequest { key, range_end, ..Default::default() })?;
        }
        put(draft, &path, ts.to_be_bytes().into())
    }

    /// Records `error` for `br log status`. If it is lasting, the task waits for `br log resume`.
    pub(super) fn fail(
        &self,
        draft: &mut Draft<'_>,
        error: &StreamBackupError,
        is_lasting: bool,
    ) -> Result<()> {
        if !self.exists(draft)? {
            return Ok(());
        }
        if is_lasting {
            put(draft, &format!("pause/{}", self.name), Vec::new())?;
        }
        put(draft, &format!("last-error/{}/{}", self.name, error.store_id), error.encode_to_vec())
    }
}
