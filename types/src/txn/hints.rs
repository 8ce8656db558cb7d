//! What a TiKV client expects of a command, beyond the command itself.
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A client's preferences. A command is correct without them, so they are dropped on the way to
/// a node that may be too old for them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientHints {
    /// The client resolves the locks of an async commit itself.
    pub recovers_async_commit: bool,
    /// The client rolls back other keys only once it has rolled back the primary.
    pub rolls_back_in_order: bool,
    /// A lock request that has waited gets a write conflict instead of the lock.
    pub restarts_after_wait: bool,
    /// The command may store values on a disk that is short of space, but not on a full one.
    pub may_use_reserve: bool,
    /// The reply to a lock request leaves out its values if they exceed
    /// [`SMALL_VALUE`](crate::command::SMALL_VALUE) together.
    pub small_values_only: bool,
    /// Identifies the statement behind a lock request while it waits. For a prewrite, it is a
    /// [ticket](Self::ticket).
    pub tag: Bytes,
    /// Nobody waits for this commit, so it may wait briefly to share the Region's next Raft entry.
    pub is_background: bool,
}

impl ClientHints {
    /// Returns whether a Store would act on any of them.
    #[must_use]
    pub fn concern_store(&self) -> bool {
        self.restarts_after_wait
            || self.may_use_reserve
            || self.small_values_only
            || self.is_background
            || !self.tag.is_empty()
    }
}
