//! The latest ingestions that can never succeed. Pure.
//!
//! TiDB repeats a call whatever its status, and reports only the last error. The files are gone by then,
//! so it would upload them again for a quarter of an hour, and never show the cause.
use crate::proto::import_sstpb::SstMeta;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::VecDeque;

/// More than an importer has in flight for one node.
const MAX_REFUSALS: usize = 256;

/// The UUID of a request's first file, and the number of its files.
type Name = (Option<Bytes>, usize);

fn name_of(metas: &[SstMeta]) -> Name {
    // A slice would keep the whole request in memory.
    (metas.first().map(|it| Bytes::copy_from_slice(&it.uuid[..it.uuid.len().min(16)])), metas.len())
}

#[derive(Default)]
pub(super) struct Refusals(Mutex<VecDeque<(Name, String)>>);

impl Refusals {
    pub(super) fn add(&self, metas: &[SstMeta], why: String) {
        let (mut all, name) = (self.0.lock(), name_of(metas));
        all.retain(|(other, _)| *other != name);
        all.truncate(MAX_REFUSALS - 1);
        all.push_front((name, why));
    }

    pub(super) fn get(&self, metas: &[SstMeta]) -> Option<String> {
        let name = name_of(metas);
        self.0.lock().iter().find(|(other, _)| *other == name).map(|(_, why)| why.clone())
    }
}
