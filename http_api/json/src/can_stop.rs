//! The response that says whether a node can stop.
use serde::Serialize;
use utoipa::ToSchema;

/// Whether the cluster can do without a node.
#[derive(Debug, Serialize, ToSchema)]
pub struct CanStopOut {
    /// Id of the node.
    pub node: u64,
    /// Whether `verdict` is `yes`.
    pub can_stop: bool,
    /// `yes`, `no`, or `unknown` if nothing speaks against it but some Regions could not be checked.
    pub verdict: &'static str,
    /// Why the node is needed: the Placement Driver first, then the largest groups of Regions; at most 20.
    pub reasons: Vec<StopReasonOut>,
    /// Why some Regions could not be checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unchecked: Option<String>,
}

/// Regions that would have no majority without the node.
#[derive(Debug, Serialize, ToSchema)]
pub struct StopReasonOut {
    /// The other fields, as a sentence.
    pub text: String,
    /// Whether this is about the Placement Driver's own Region.
    pub placement_driver: bool,
    /// Number of Regions.
    pub regions: u64,
    /// Id of the first of them.
    pub first_region: u64,
    /// Their voters on other nodes that would not count. Empty if they have too few.
    pub missing: Vec<MissingVoterOut>,
    /// Whether waiting may be enough.
    pub temporary: bool,
}

/// A voter that would not count towards a majority.
#[derive(Debug, Serialize, ToSchema)]
pub struct MissingVoterOut {
    /// Id of its node; null if its Store has been removed.
    pub node: Option<u64>,
    /// Id of its Store.
    pub store: u64,
    /// `down`, `stopping`, `stalled` (its Store cannot write), `stuck` (it is halted or lacks disk space),
    /// `behind`, `unconfirmed` (it has not answered its leader) or `sick` (its Store is slow). More may be added.
    pub state: &'static str,
}
