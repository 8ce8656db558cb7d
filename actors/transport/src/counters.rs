//! Network counters, exported as metrics.
use std::sync::atomic::{AtomicU64, Ordering};

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident),* $(,)?) => {
        /// A node's network counters. All are monotonic.
        #[derive(Debug, Default)]
        pub struct NetCounters {
            $($(#[$doc])* pub $name: AtomicU64,)*
        }

        impl NetCounters {
            /// Returns the names and values in declaration order.
            #[must_use]
            pub fn list(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($name), self.$name.load(Ordering::Relaxed)),)*]
            }
        }
    };
}

counters! {
    /// Raft messages written to a stream.
    raft_messages_sent,
    /// Raft frames written to a stream.
    raft_frames_sent,
    /// Raft messages dropped because there was no connection or the outbox was full.
    raft_messages_dropped,
    /// Raft messages read from a stream.
    raft_messages_received,
    /// Raft frames read from a stream.
    raft_frames_received,
    /// Requests forwarded to other nodes.
    calls_sent,
    /// Frames of forwarded requests.
    call_frames_sent,
    /// Requests received from other nodes.
    calls_received,
    /// Snapshots sent successfully.
    snapshots_sent,
    /// Snapshots that could not be sent.
    snapshots_failed,
    /// Snapshots fully received and verified.
    snapshots_received,
    /// Snapshots rejected as corrupt, misdirected or over the concurrency limit.
    snapshots_refused,
    /// Bytes of snapshots sent.
    snapshot_bytes_sent,
    /// Bytes that were not sent to far nodes because their frames were compressed.
    bytes_saved_by_compression,
    /// Frames and requests from another cluster.
    wrong_cluster,
    /// Frames, messages and requests for a Store that is not on this node.
    wrong_store,
    /// Raft messages in the name of a Store that their sender does not run.
    wrong_sender,
    /// Frames and messages that could not be decoded.
    malformed,
    /// Connections established to other nodes.
    connections_made,
    /// Lost connections and failed connection attempts.
    connections_lost,
}

/// Increments `counter`.
pub fn count(counter: &AtomicU64) {
    add(counter, 1);
}

/// Adds `by` to `counter`.
pub fn add(counter: &AtomicU64, by: usize) {
    counter.fetch_add(by as u64, Ordering::Relaxed);
}
