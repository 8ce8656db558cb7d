//! Tracks reads served for another node, so they can be cancelled if that node abandons them.
use futures::future::{AbortHandle, Abortable};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;

/// One stream's in-flight reads, keyed by request id.
#[derive(Clone, Default)]
pub(super) struct Reads(Arc<Mutex<BTreeMap<u64, AbortHandle>>>);

impl Reads {
    /// Runs `read` and returns its result, or `None` if it is abandoned.
    pub(super) fn run<F: Future>(
        &self,
        id: u64,
        read: F,
    ) -> impl Future<Output = Option<F::Output>> + use<F> {
        let (handle, registration) = AbortHandle::new_pair();
        self.0.lock().insert(id, handle);
        let entry = Entry { reads: self.clone(), id };
        async move {
            let _entry = entry;
            Abortable::new(read, registration).await.ok()
        }
    }

    /// Cancels these reads. Ignores requests that have finished or are not reads.
    pub(super) fn abandon(&self, ids: &[u64]) {
        let mut table = self.0.lock();
        let abandoned: Vec<AbortHandle> = ids.iter().filter_map(|id| table.remove(id)).collect();
        drop(table);
        abandoned.iter().for_each(AbortHandle::abort);
    }
}

/// Removes a read from the table on drop.
struct Entry {
    reads: Reads,
    id: u64,
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.reads.0.lock().remove(&self.id);
    }
}
