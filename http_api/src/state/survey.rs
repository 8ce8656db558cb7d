//! The result of a survey, which is a search for what is wrong with the cluster.
use troupe_types::{NodeId, StoreId, UnixMillis};

/// The kinds of problem. Causes come before their effects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    PdDown,
    NoMajority,
    StoreDown,
    NodeSilent,
    LinkCut,
    DiskFull,
    DiskStalled,
    ReplicasHalted,
    ReplicasBehind,
    SlowDisk,
    SickStore,
    LowSpace,
    WrongClock,
    CertificateExpiring,
    ActorCrashed,
    JobFailing,
    OldLocks,
    GcStalled,
    MixedVersions,
    RequestsFailing,
    HomeBreached,
    TwoRegions,
}

impl Kind {
    /// All kinds, in order.
    pub const ALL: [Self; 22] = [
        Self::PdDown,
        Self::NoMajority,
        Self::StoreDown,
        Self::NodeSilent,
        Self::LinkCut,
        Self::DiskFull,
        Self::DiskStalled,
        Self::ReplicasHalted,
        Self::ReplicasBehind,
        Self::SlowDisk,
        Self::SickStore,
        Self::LowSpace,
        Self::WrongClock,
        Self::CertificateExpiring,
        Self::ActorCrashed,
        Self::JobFailing,
        Self::OldLocks,
        Self::GcStalled,
        Self::MixedVersions,
        Self::RequestsFailing,
        Self::HomeBreached,
        Self::TwoRegions,
    ];

    /// Returns the name in the API and in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::PdDown => "pd_down",
            Self::NoMajority => "no_majority",
            Self::StoreDown => "store_down",
            Self::NodeSilent => "node_silent",
            Self::LinkCut => "link_cut",
            Self::DiskFull => "disk_full",
            Self::DiskStalled => "disk_stalled",
            Self::ReplicasHalted => "replicas_halted",
            Self::ReplicasBehind => "replicas_behind",
            Self::SlowDisk => "slow_disk",
            Self::SickStore => "sick_store",
            Self::LowSpace => "low_space",
            Self::WrongClock => "wrong_clock",
            Self::CertificateExpiring => "certificate_expiring",
            Self::ActorCrashed => "actor_crashed",
            Self::JobFailing => "job_failing",
            Self::OldLocks => "old_locks",
            Self::GcStalled => "gc_stalled",
            Self::MixedVersions => "mixed_versions",
            Self::RequestsFailing => "requests_failing",
            Self::HomeBreached => "home_breached",
            Self::TwoRegions => "two_regions",
        }
    }
}

/// How soon somebody must act.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Work has stopped, or one more fault would stop it.
    Critical,
    Warning,
}

impl Severity {
    /// Returns the name in the API and in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
        }
    }
}

/// One problem.
#[derive(Clone, Debug)]
pub struct Finding {
    pub kind: Kind,
    pub severity: Severity,
    pub title: String,
    /// The evidence and the effect, in sentences.
    pub why: String,
    pub next_step: String,
    /// The address of the dashboard's page that shows the cause, after `#/`.
    pub page: Option<String>,
    pub node: Option<NodeId>,
    pub store: Option<StoreId>,
    /// The error behind it, for administrators only.
    pub error: Option<String>,
}

impl Finding {
    pub(crate) fn new(kind: Kind, severity: Severity, title: String) -> Self {
        let (why, next_step) = (String::new(), String::new());
        Self {
            kind,
            severity,
            title,
            why,
            next_step,
            page: None,
            node: None,
            store: None,
            error: None,
        }
    }
}

/// The problems of a cluster.
#[derive(Clone, Debug)]
pub struct Survey {
    pub at: UnixMillis,
    /// Most urgent first.
    pub findings: Vec<Finding>,
    /// What could not be checked, and why.
    pub unchecked: Vec<(String, String)>,
}
