//! The bodies of `/v1/faults`, and the messages between a node and the demo.
use serde::de::Error as _;
use serde::de::value::{self, StrDeserializer};
use serde::{Deserialize, Deserializer, Serialize};
use std::time::Duration;
use troupe_http_api::json::formats;
use utoipa::ToSchema;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum FaultKind {
    CrashActor,
    Kill,
    Pause,
    Restart,
    CutLink,
    DelayLink,
    ThinLink,
    SlowDisk,
    FillDisk,
    ShiftClock,
    LoseReply,
}

/// The gateway's parser of JSON knows no enums.
fn kind_by_name<'de, D: Deserializer<'de>>(from: D) -> Result<FaultKind, D::Error> {
    let name = String::deserialize(from)?;
    let kind = FaultKind::deserialize(StrDeserializer::<value::Error>::new(&name));
    // The gateway takes an unknown variant for a step of a transaction.
    kind.map_err(|error| D::Error::custom(error.to_string().replace("unknown variant", "no kind")))
}

/// A fault. Each kind takes only the fields that name it.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct FaultBody {
    #[serde(deserialize_with = "kind_by_name")]
    pub kind: FaultKind,
    /// The node to break. Without it, `slow_disk`, `fill_disk` and `lose_reply` apply to all nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<u32>,
    /// For a link: the node at its other end. Default: all other nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<u32>,
    /// For `crash_actor`: a name from the node's `/v1/actors`, e.g. `store-1/region-1`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub actor: Option<String>,
    /// For `delay_link`, in each direction; for `slow_disk`, in each sync of the Raft log.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<formats::Duration>)]
    pub delay: Option<String>,
    /// For `thin_link`: the bytes per second in each direction, at least `1KiB`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<String>,
    /// For `thin_link`: how many of 100 packets are lost, from 1 to 90.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loss_percent: Option<u64>,
    /// For `shift_clock`: how far the wall clock jumps, e.g. `1h` or `-30s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shift: Option<String>,
    /// For `lose_reply`: how many replies are lost. Default: 1, or all within `duration`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u32>,
    /// How long the fault lasts. Default: until it is undone, but `crash_actor` and `restart` happen once.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<formats::Duration>)]
    pub duration: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct FaultOut {
    pub id: u64,
    /// What the fault does, as a sentence.
    pub about: String,
    /// Whether it is still in effect.
    pub active: bool,
    /// The time until it ends by itself, if it does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remaining_ms: Option<u64>,
    pub fault: FaultBody,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub(super) struct FaultsOut {
    pub items: Vec<FaultOut>,
}

/// Who has acted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum TimelineLane {
    Fault,
    /// An actor's supervisor, or the demo as that of a process.
    Supervisor,
    Election,
    Repair,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub(super) struct TimelineEvent {
    /// Unix time in milliseconds.
    pub at_ms: u64,
    pub lane: TimelineLane,
    /// Whether something has gone wrong, as opposed to being put right.
    pub trouble: bool,
    pub text: String,
}

/// The data requests that the nodes have finished within one step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub(super) struct TimelinePoint {
    pub at_ms: u64,
    pub requests: u64,
    /// Server errors and lost replies.
    pub errors: u64,
    pub slowest_us: u64,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub(super) struct DemoNodeOut {
    pub id: u32,
    pub http: String,
    /// `running`, `paused` or `down`.
    pub state: String,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub(super) struct TimelineOut {
    /// Unix time in milliseconds, by the machine's own clock.
    pub now_ms: u64,
    pub step_ms: u64,
    pub nodes: Vec<DemoNodeOut>,
    pub faults: Vec<FaultOut>,
    pub events: Vec<TimelineEvent>,
    /// Steps without a request are left out.
    pub points: Vec<TimelinePoint>,
}

/// From a node to the demo. The answer is a `Result<_, Refusal>`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    Add(Box<FaultBody>),
    List,
    End(u64),
    EndAll,
    Timeline,
    /// Asks whether to lose the reply to a commit.
    Committed,
    /// The demo sets the times.
    Report(Vec<TimelineEvent>, TimelinePoint),
}

/// Why a request has had no effect.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Refusal {
    /// The field, and what is wrong with it.
    Invalid(String, String),
    NotFound(String),
}

/// The faults that a node applies to itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Conditions {
    pub sync_delay: Duration,
    pub is_disk_full: bool,
    pub clock_shift_ms: i64,
    pub may_lose_replies: bool,
}

/// From the demo to a node. The answer says whether it has worked.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Order {
    Suffer(Conditions),
    /// Asks whether the actor runs or sleeps.
    Find(String),
    Crash(String),
    /// Returns a replica to service, if its crashes have quarantined it.
    Release(String),
}
