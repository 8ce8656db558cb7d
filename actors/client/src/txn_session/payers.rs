//! Remembers who began each open transaction. A commit may arrive through another node, which does
//! not pass on its user, but the upkeep of indexes must count towards that user's limits.
use crate::CallOptions;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use troupe_types::txn::session::TxnId;

/// The options of the requests that began this node's transactions.
#[derive(Clone, Default)]
pub(crate) struct Payers(Arc<Mutex<BTreeMap<TxnId, Option<CallOptions>>>>);

impl Payers {
    pub(super) fn register(&self, id: TxnId) -> Payer {
        self.0.lock().insert(id, None);
        Payer { all: self.clone(), id }
    }

    /// Does nothing if the transaction has already ended.
    pub(crate) fn set(&self, id: TxnId, options: &CallOptions) {
        if let Some(payer) = self.0.lock().get_mut(&id) {
            *payer = Some(CallOptions { memory: options.memory.sibling(), ..options.clone() });
        }
    }
}

/// An entry of [`Payers`], which is removed on drop.
pub(super) struct Payer {
    all: Payers,
    id: TxnId,
}

impl Payer {
    /// Returns `options` with the payer's limits.
    pub(super) fn with_limits(&self, options: CallOptions) -> CallOptions {
        match self.all.0.lock().get(&self.id) {
            Some(Some(payer)) => CallOptions {
                caller: payer.caller.clone(),
                memory: payer.memory.sibling(),
                ..options
            },
            Some(None) | None => options,
        }
    }
}

impl Drop for Payer {
    fn drop(&mut self) {
        self.all.0.lock().remove(&self.id);
    }
}
