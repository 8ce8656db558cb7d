//! Changes that commit together. Each has its own revision, and sees the ones before it.
use super::state::State;
use crate::proto::troupe::meta::Change;
use prost::Message;

/// A single change may be larger.
const MAX_BYTES: usize = 1 << 20;
const MAX_CHANGES: usize = 256;

#[derive(Default)]
pub(super) struct Batch {
    pub(super) changes: Vec<Change>,
    bytes: usize,
    /// The state after `changes`. Most batches have one change, and never need this clone.
    after: Option<State>,
}

impl Batch {
    /// Returns the state from which to draft the next change.
    pub(super) fn state_after(&mut self, committed: &State) -> &State {
        self.after.get_or_insert_with(|| {
            let mut state = committed.clone();
            self.changes.iter().for_each(|change| state.apply(change));
            state
        })
    }

    /// Returns the changes, and drops the clone, which would keep the state from being changed in place.
    pub(super) fn into_changes(self) -> Vec<Change> {
        self.changes
    }

    /// Adds `change`, and returns whether there was room for it.
    pub(super) fn push(&mut self, change: Change) -> bool {
        let bytes = self.bytes + change.encoded_len();
        if !self.changes.is_empty() && (bytes > MAX_BYTES || self.changes.len() == MAX_CHANGES) {
            return false;
        }
        if let Some(state) = &mut self.after {
            state.apply(&change);
        }
        self.bytes = bytes;
        self.changes.push(change);
        true
    }
}
