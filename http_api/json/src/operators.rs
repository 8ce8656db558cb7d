//! Bodies that describe operators and the schedulers that create them.
use crate::bytes::{BytesOut, Enc};
use crate::ranges::{explain_split, key_out, keyspace_out};
use crate::txn::when::WallTime;
use serde::{Deserialize, Serialize};
use troupe_types::StoreId;
use troupe_types::pd::schedule::{OperatorRecord, Origin, Priority, SchedulerView, Switch};
use troupe_types::pd::{OperatorRequest, OperatorState, OperatorView};
use utoipa::ToSchema;

/// The API's names for the states of an operator.
pub const STATE_NAMES: &[&str] = &["running", "succeeded", "timed_out", "cancelled", "unknown"];
const STATES: [OperatorState; 5] = [
    OperatorState::Running,
    OperatorState::Succeeded,
    OperatorState::TimedOut,
    OperatorState::Cancelled,
    OperatorState::Unknown,
];

/// Finds a state by its name.
#[must_use]
pub fn state_from_name(name: &str) -> Option<OperatorState> {
    STATES.into_iter().find(|state| state_name(*state) == name)
}

fn state_name(state: OperatorState) -> &'static str {
    match state {
        OperatorState::Running => "running",
        OperatorState::Succeeded => "succeeded",
        OperatorState::TimedOut => "timed_out",
        OperatorState::Cancelled => "cancelled",
        OperatorState::Unknown => "unknown",
    }
}

/// One step of an operator.
#[derive(Debug, Serialize, ToSchema)]
pub struct OperatorStep {
    /// What the step does.
    pub what: String,
    /// Whether it is done.
    pub done: bool,
}

/// The change that an operator makes.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct OperatorAsked {
    /// `add-peer`, `add-learner`, `remove-peer`, `move-peer`, `transfer-leader`, `split`, `merge` or
    /// `finish-joint`.
    pub kind: &'static str,
    /// `add-peer`, `add-learner`, `remove-peer` and `transfer-leader`: id of the Store. `move-peer`: the same as `from`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store: Option<u64>,
    /// `move-peer` only: id of the source Store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<u64>,
    /// `move-peer` only: id of the destination Store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<u64>,
    /// `split` only: the first key of each new Region.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<Vec<BytesOut>>,
    /// Id of the keyspace of the first key; absent for keyspace 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<u32>,
    /// `split` only: `requested`, `size`, `keys`, `load` or `rule`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<&'static str>,
    /// `merge` only: id of the right neighbour that the Region absorbs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub with: Option<u64>,
}

impl From<&OperatorRequest> for OperatorAsked {
    fn from(request: &OperatorRequest) -> Self {
        let of = |kind| Self { kind, ..Self::default() };
        let one = |kind, store: &StoreId| Self { store: Some(store.get()), ..of(kind) };
        match request {
            OperatorRequest::AddPeer { store } => one("add-peer", store),
            OperatorRequest::AddLearner { store } => one("add-learner", store),
            OperatorRequest::FinishJoint => of("finish-joint"),
            OperatorRequest::RemovePeer { store } => one("remove-peer", store),
            OperatorRequest::MovePeer { from, to } => {
                Self { from: Some(from.get()), to: Some(to.get()), ..one("move-peer", from) }
            }
            OperatorRequest::TransferLeader { store } => one("transfer-leader", store),
            OperatorRequest::Split { keys, cause } => Self {
                keys: Some(keys.iter().map(|key| key_out(key, Enc::Auto)).collect()),
                keyspace: keys.first().and_then(|key| keyspace_out(key)),
                cause: Some(explain_split(*cause).0),
                ..of("split")
            },
            OperatorRequest::Merge { source } => Self { with: Some(source.get()), ..of("merge") },
        }
    }
}

/// An operator: a step-by-step change to a Region's replicas or range.
#[derive(Debug, Serialize, ToSchema)]
pub struct OperatorOut {
    pub id: u64,
    /// Id of the Region.
    pub region: u64,
    /// The requested change.
    pub request: OperatorAsked,
    /// `running`, `succeeded`, `timed_out`, `cancelled` or `unknown`. The last means that the change
    /// may have happened or may still happen, but PD no longer follows it. `planned` in a dry run.
    pub state: &'static str,
    /// Steps, in order.
    pub steps: Vec<OperatorStep>,
    /// Milliseconds since it was created.
    pub age_ms: u64,
    /// Why it ended, if it did not succeed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// `manual`, `store` (for automatic splits) or the name of a scheduler. This and the following
    /// fields are absent from the response to the request that created the operator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<&'static str>,
    /// Why it was started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub purpose: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub started_at: Option<WallTime>,
    /// Absent while it runs, or if the Placement Driver's leader changed in the meantime.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub ended_at: Option<WallTime>,
}

impl From<OperatorRecord> for OperatorOut {
    fn from(record: OperatorRecord) -> Self {
        let origin = match record.origin {
            Origin::Manual => "manual",
            Origin::Store => "store",
            Origin::Scheduler(scheduler) => scheduler.name(),
        };
        Self {
            origin: Some(origin),
            purpose: Some(record.purpose),
            started_at: Some(WallTime(record.started)),
            ended_at: record.ended.map(WallTime),
            ..Self::from(&record.operator)
        }
    }
}

impl From<&OperatorView> for OperatorOut {
    fn from(view: &OperatorView) -> Self {
        let step = |(what, done): &(String, bool)| OperatorStep { what: what.clone(), done: *done };
        Self {
            id: view.id,
            region: view.region.get(),
            request: OperatorAsked::from(&view.request),
            state: state_name(view.state),
            steps: view.steps.iter().map(step).collect(),
            age_ms: view.age_ms,
            reason: view.reason.clone(),
            origin: None,
            purpose: None,
            started_at: None,
            ended_at: None,
        }
    }
}

/// Running and recent operators.
#[derive(Debug, Serialize, ToSchema)]
pub struct OperatorsOut {
    /// Newest first.
    pub items: Vec<OperatorOut>,
}

/// A scheduler or checker.
#[derive(Debug, Serialize, ToSchema)]
pub struct SchedulerOut {
    pub name: &'static str,
    /// What it does.
    pub about: &'static str,
    /// `checker` if it examines single Regions, or `scheduler` if it compares Stores.
    pub kind: &'static str,
    /// `high`, `normal` or `low`. Its operators go before those with a lower priority.
    pub priority: &'static str,
    /// `on`, `off` or `paused`.
    pub state: &'static str,
    /// When the pause ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub paused_until: Option<WallTime>,
    /// Why it did or did not act when it last ran.
    pub verdict: String,
    /// Number of its operators that are running.
    pub running: u64,
    /// Number of its operators that have succeeded since the Placement Driver's leader last changed.
    pub succeeded: u64,
    /// The same for operators that were cancelled or timed out.
    pub failed: u64,
    /// Estimated size of the replicas that its successful operators have copied.
    pub copied_bytes: u64,
}

impl From<SchedulerView> for SchedulerOut {
    fn from(SchedulerView { scheduler, switch, verdict, totals }: SchedulerView) -> Self {
        let (state, paused_until) = match switch {
            Switch::On => ("on", None),
            Switch::Off => ("off", None),
            Switch::PausedUntil(end) => ("paused", Some(WallTime(end))),
        };
        let priority = match scheduler.priority() {
            Priority::Low => "low",
            Priority::Normal => "normal",
            Priority::High | Priority::Manual => "high",
        };
        Self {
            name: scheduler.name(),
            about: scheduler.about(),
            kind: if scheduler.is_checker() { "checker" } else { "scheduler" },
            priority,
            state,
            paused_until,
            verdict,
            running: totals.running,
            succeeded: totals.succeeded,
            failed: totals.failed,
            copied_bytes: totals.copied_bytes,
        }
    }
}

/// All schedulers and checkers.
#[derive(Debug, Serialize, ToSchema)]
pub struct SchedulersOut {
    /// Most urgent first.
    pub items: Vec<SchedulerOut>,
}

/// Switches a scheduler on or off.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SchedulerBody {
    /// Either value ends a pause.
    pub enabled: bool,
}
