//! Response bodies that describe this node: actors, limits and health.
use serde::Serialize;
use std::collections::BTreeMap;
use troupe_types::report::node::{ActorPulse, RestartRecord};
use utoipa::ToSchema;

/// An actor.
#[derive(Debug, Serialize, ToSchema)]
pub struct ActorOut {
    /// Actor id, unique on this node.
    pub id: u64,
    /// Kind, such as `region_peer`.
    pub kind: String,
    /// Name, such as `store-1/region-7`.
    pub name: String,
    /// Id of its supervisor; 0 if it has none.
    pub parent: u64,
    /// `starting`, `running`, `asleep`, `backing_off`, `quarantined` or `stopped`.
    pub state: &'static str,
    /// Increases with each restart.
    pub generation: u64,
    /// Number of messages in its mailbox.
    pub depth: usize,
    /// Total size of the messages in its mailbox, in bytes.
    pub bytes: usize,
    /// Number of restarts after a crash.
    pub restarts: u64,
    /// Number of messages handled.
    pub handled: u64,
    /// Number of messages dropped.
    pub dropped: u64,
    /// Number of requests rejected because the actor was busy.
    pub refused: u64,
    /// Kind of the last message.
    pub last_message: String,
    /// Longest time that a message has waited, in microseconds.
    pub max_wait_us: u64,
    /// Time spent in handlers, in microseconds.
    pub busy_us: u64,
}

impl From<ActorPulse> for ActorOut {
    fn from(actor: ActorPulse) -> Self {
        Self {
            id: actor.id,
            kind: actor.kind,
            name: actor.name,
            parent: actor.parent,
            state: actor.state.as_str(),
            generation: actor.generation,
            depth: actor.depth,
            bytes: actor.bytes,
            restarts: actor.restarts,
            handled: actor.total.handled,
            dropped: actor.dropped,
            refused: actor.refused,
            last_message: actor.last_message,
            max_wait_us: actor.max_wait_us,
            busy_us: actor.total.busy_us,
        }
    }
}

/// Actors on this node.
#[derive(Debug, Serialize, ToSchema)]
pub struct ActorsOut {
    /// Id of the node.
    pub node: u64,
    /// Actors that match the request, up to `limit`.
    pub items: Vec<ActorOut>,
    /// Number of actors that match.
    pub total: usize,
}

/// An actor and its most recent inputs.
#[derive(Debug, Serialize, ToSchema)]
pub struct ActorDetail {
    /// Id of its node.
    pub node: u64,
    /// The actor.
    #[serde(flatten)]
    pub actor: ActorOut,
    /// Its most recent inputs, oldest first.
    pub recording: Vec<String>,
}

/// A saved recording.
#[derive(Debug, Serialize, ToSchema)]
pub struct RecordingOut {
    /// Id of the node that has the file.
    pub node: u64,
    /// Name of the actor.
    pub actor: String,
    /// Path of the file on that node.
    pub file: String,
    /// Whether it holds steps to replay. Otherwise it only lists the inputs.
    pub replayable: bool,
}

/// An actor crash.
#[derive(Debug, Serialize, ToSchema)]
pub struct RestartOut {
    /// Time of the crash, in Unix milliseconds.
    pub at_ms: u64,
    /// Id of the actor.
    pub actor: u64,
    /// Kind of actor.
    pub kind: &'static str,
    /// Name of the actor.
    pub name: String,
    /// The generation that crashed.
    pub generation: u64,
    /// Action taken: `restart`, `quarantine` or `escalate`.
    pub verdict: &'static str,
    /// Panic message.
    pub panic: String,
}

impl From<&RestartRecord> for RestartOut {
    fn from(record: &RestartRecord) -> Self {
        Self {
            at_ms: record.at.get(),
            actor: record.actor.0,
            kind: record.kind,
            name: record.name.clone(),
            generation: record.generation.get(),
            verdict: record.verdict,
            panic: record.panic.clone(),
        }
    }
}

/// Recent actor crashes on this node.
#[derive(Debug, Serialize, ToSchema)]
pub struct RestartsOut {
    /// Crashes, newest last.
    pub items: Vec<RestartOut>,
}

/// Request limits. Sizes are in bytes, after decoding.
#[derive(Debug, Serialize, ToSchema)]
pub struct LimitsOut {
    /// Maximum size of a key.
    pub key_bytes: u64,
    /// Maximum size of a value.
    pub value_bytes: u64,
    /// Maximum number of keys or rows in a batch.
    pub batch_keys: usize,
    /// Maximum size of a batch.
    pub batch_bytes: u64,
    /// Maximum size of the rows that one request may read. Scans are split into pages instead.
    pub read_bytes: u64,
    /// Default number of rows per scan page.
    pub scan_rows_default: usize,
    /// Maximum number of rows per scan page.
    pub scan_rows_max: usize,
    /// Size at which a scan page ends.
    pub scan_bytes: u64,
    /// Maximum number of rows that a query may scan.
    pub query_rows: u64,
    /// Maximum size of the keys and values that a query may scan.
    pub query_bytes: u64,
    /// Maximum number of conditions and steps in a single-request transaction.
    pub txn_ops: usize,
    /// Maximum total size of the conditions and steps in a single-request transaction.
    pub txn_bytes: u64,
    /// Maximum size of an interactive transaction's writes and, if it is serializable, of the keys
    /// it reads.
    pub txn_session_bytes: u64,
    /// Default time after which an idle interactive transaction is rolled back, in milliseconds.
    pub txn_idle_ms: u64,
    /// Longest idle timeout that a client may request, in milliseconds.
    pub txn_idle_max_ms: u64,
    /// Maximum number of interactive transactions open on a node.
    pub txn_open: usize,
    /// Maximum total size of the interactive transactions open on a node.
    pub txn_open_bytes: u64,
    /// Maximum size of a body that is not streamed.
    pub body_bytes: u64,
    /// Maximum size of one line in an import.
    pub import_line_bytes: u64,
    /// Default request timeout, in milliseconds.
    pub deadline_default_ms: u64,
    /// Maximum request timeout, in milliseconds.
    pub deadline_max_ms: u64,
    /// Time allowed for a client to send a body or read a response, in milliseconds. Large bodies
    /// get extra time according to `body_min_rate`.
    pub body_base_ms: u64,
    /// Minimum rate at which a client must send or read, in bytes per second.
    pub body_min_rate: u64,
    /// How long a client may pause while reading an export, in milliseconds.
    pub export_pause_ms: u64,
    /// Maximum number of concurrent requests on the node.
    pub in_flight_requests: usize,
    /// Maximum total memory for requests: bodies, rows read, single-request transactions, and
    /// responses that clients have not yet received.
    pub in_flight_bytes: u64,
}

/// Version of the server.
#[derive(Debug, Serialize, ToSchema)]
pub struct VersionOut {
    /// Name of the program.
    pub name: &'static str,
    /// Version of the program.
    pub version: String,
    /// Version of this API.
    pub api: &'static str,
    /// The address at which other nodes reach this one.
    pub grpc: String,
}

/// The process is alive.
#[derive(Debug, Serialize, ToSchema)]
pub struct LiveOut {
    /// Always true.
    pub live: bool,
}

/// The node is ready for requests.
#[derive(Debug, Serialize, ToSchema)]
pub struct ReadyOut {
    /// Always true; a node that is not ready returns an error.
    pub ready: bool,
    /// Name and state of each check; only with `verbose`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub checks: BTreeMap<String, String>,
    /// The node's Stores that are sick, if any. It still serves, through the leaders on other nodes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sick: Vec<SickOut>,
}

/// A Store that is much slower than its peers, and hands its leaders to them.
#[derive(Debug, Serialize, ToSchema)]
pub struct SickOut {
    pub node: u64,
    pub store: u64,
    /// `log`, `engine`, `compactions`, `reads`, `cpu`, `network`, `flapping` or `memory`. More may be added.
    pub cause: &'static str,
    pub why: String,
}

/// Links to the main resources.
#[derive(Debug, Serialize, ToSchema)]
pub struct RootOut {
    /// Name of the program.
    pub name: &'static str,
    /// Version of the program.
    pub version: String,
    /// Links by name.
    pub links: BTreeMap<&'static str, &'static str>,
}
