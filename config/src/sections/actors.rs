//! Mailboxes, traces and supervision.
use crate::table::section;
use crate::units::ByteSize;
use std::time::Duration;

section! {
    /// Mailboxes, traces and supervision of all actors.
    ActorsConfig as "actors" {
        /// Maximum number of messages in an actor's mailbox; further ones are rejected as busy.
        mailbox_messages: usize = 16_384,
        /// Maximum total size of the messages in a mailbox; further ones are rejected as busy. At least 1MiB.
        mailbox_bytes: ByteSize = ByteSize::mib(64),
        /// Number of messages an actor handles before yielding to others on its thread. At least 1.
        yield_after_messages: u32 = 64,
        /// Number of threads that run the actors of Regions. Each Store also gets this many apply
        /// threads and snapshot threads. 0 to 64; 0 means half the cores, and at least 1.
        threads: usize = 0,
        /// Number of threads for traffic between nodes, and as many again for TiKV's clients. 0 shares the
        /// main actor thread, which is faster on one or two cores.
        /// Sized for the node.
        network_threads: usize = 1,
        /// Number of recent inputs to keep per actor for crash reports. 0 keeps none.
        recorder_inputs: usize = 64,
        /// Memory for recording the last steps of all Region replicas on a node, so that they can be
        /// replayed. Such recordings contain keys and values. 0 turns them off.
        /// Sized for the node.
        recorder_bytes: ByteSize = ByteSize::mib(64),
        /// A node with TLS makes those recordings only if this is set. Otherwise it records only the
        /// names and times of inputs.
        record_data: bool = false,
        /// Number of trace spans that a node keeps; the oldest are overwritten. 0 keeps none.
        trace_spans: usize = 65_536,
        /// Trace one in this many requests, and a few more each second while some are slow. 0 traces
        /// only requests that ask for it.
        trace_sample: u32 = 1000,
        /// An actor that crashes more often than this within `restart-window` is quarantined.
        restarts: u32 = 3,
        /// Period over which crashes are counted for `restarts`.
        #[serde(with = "crate::units::duration")]
        restart_window: Duration = Duration::from_secs(600),
        /// Delay before the first restart; doubles with each further restart.
        #[serde(with = "crate::units::duration")]
        backoff_min: Duration = Duration::from_millis(100),
        /// Maximum delay before a restart.
        #[serde(with = "crate::units::duration")]
        backoff_max: Duration = Duration::from_secs(30),
        /// Stop the node if more than this many of a Store's Region actors, and more than 1% of
        /// them, crash within `storm-window`: the fault is not confined to one Region. At least 2.
        storm_min: u32 = 5,
        /// Period over which crashes are counted for `storm-min`.
        #[serde(with = "crate::units::duration")]
        storm_window: Duration = Duration::from_secs(60),
        /// Compare this node with its peers, and probe its links. Turn it off only under a profiler or
        /// debugger: the node then keeps its leaders however slow it is, and uses no relays.
        health_checks: bool = true,
    }
}
