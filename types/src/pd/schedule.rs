//! Requests about scheduling: schedulers, operators, rules, Store scores and cluster settings.
use super::rules::{PlacementRule, Restrictions, RuleName};
use super::settings::{SettingChange, Settings};
use super::{OperatorRequest, OperatorState, OperatorView, RegionRoute};
use crate::ids::{RegionId, StoreId, UnixMillis};
use crate::key::{Key, KeyRange};
use crate::version::{ClusterVersion, Feature};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

pub mod lost;
pub mod sharing;

/// Number of finished operators that PD remembers.
pub const MAX_OPERATOR_HISTORY: usize = 1000;
/// The weight of a Store unless it is changed. Weights count hundredths.
pub const DEFAULT_WEIGHT: u32 = 100;
/// The largest weight.
pub const MAX_WEIGHT: u32 = 100 * DEFAULT_WEIGHT;
/// A Store with at least this [`StoreHealth::slow_score`] loses its leaders.
pub const SLOW_SCORE: u8 = 80;

/// An actor that turns PD's view into operators. A *checker* repairs what breaks a rule, and the
/// others compare Stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Scheduler {
    JointChanges,
    MissingReplicas,
    MisplacedReplicas,
    EvictLeaders,
    Learners,
    SurplusReplicas,
    RuleBoundaries,
    LeaderPreference,
    ScatterRange,
    HotReads,
    HotWrites,
    MergeRegions,
    BalanceRegions,
    BalanceLeaders,
    /// Needs [`Feature::LeaderGroups`].
    GroupLeaders,
}

impl Scheduler {
    /// All schedulers, most urgent first.
    pub const ALL: [Self; 15] = [
        Self::JointChanges,
        Self::MissingReplicas,
        Self::MisplacedReplicas,
        Self::EvictLeaders,
        Self::Learners,
        Self::SurplusReplicas,
        Self::RuleBoundaries,
        Self::LeaderPreference,
        Self::ScatterRange,
        Self::GroupLeaders,
        Self::HotReads,
        Self::HotWrites,
        Self::MergeRegions,
        Self::BalanceRegions,
        Self::BalanceLeaders,
    ];

    /// Returns the name in the API.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.text().0
    }

    /// Returns what the scheduler does, in one sentence.
    #[must_use]
    pub const fn about(self) -> &'static str {
        self.text().1
    }

    const fn text(self) -> (&'static str, &'static str) {
        match self {
            Self::JointChanges => ("joint-changes", "Finishes membership changes that are stuck."),
            Self::MissingReplicas => ("missing-replicas", "Adds voters and replaces dead ones."),
            Self::MisplacedReplicas => (
                "misplaced-replicas",
                "Moves replicas off leaving Stores and to where rules want them.",
            ),
            Self::EvictLeaders => ("evict-leaders", "Moves leaders off slow and leaving Stores."),
            Self::Learners => ("learners", "Adds the learners that rules want and removes others."),
            Self::SurplusReplicas => ("surplus-replicas", "Removes voters that no rule wants."),
            Self::RuleBoundaries => {
                ("rule-boundaries", "Splits Regions where a rule begins or ends.")
            }
            Self::LeaderPreference => {
                ("leader-preference", "Moves leaders to where rules and distances want them.")
            }
            Self::ScatterRange => ("scatter-range", "Spreads a range over all Stores on request."),
            Self::GroupLeaders => (
                "group-leaders",
                "Keeps the leaders of Regions that share transactions on one Store, until it is saturated.",
            ),
            Self::HotReads => ("hot-reads", "Spreads Regions that get many reads."),
            Self::HotWrites => ("hot-writes", "Spreads Regions that get many writes."),
            Self::MergeRegions => ("merge-regions", "Merges small, idle neighbours."),
            Self::BalanceRegions => ("balance-regions", "Evens out the data on Stores."),
            Self::BalanceLeaders => {
                ("balance-leaders", "Evens out the number of leaders on Stores.")
            }
        }
    }

    /// Finds a scheduler by its name in the API.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name() == name)
    }

    /// Returns whether every node of a cluster at `version` can decode it.
    #[must_use]
    pub fn exists_at(self, version: ClusterVersion) -> bool {
        self != Self::GroupLeaders || version.allows(Feature::LeaderGroups)
    }

    /// Returns whether it examines single Regions, instead of comparing Stores.
    #[must_use]
    pub const fn is_checker(self) -> bool {
        !self.is_balancer() && !matches!(self, Self::EvictLeaders | Self::ScatterRange)
    }

    /// Returns whether it is switched off together with `schedule.balance`.
    #[must_use]
    pub const fn is_balancer(self) -> bool {
        matches!(
            self,
            Self::GroupLeaders
                | Self::HotReads
                | Self::HotWrites
                | Self::BalanceRegions
                | Self::BalanceLeaders
        )
    }

    /// Returns the priority of its operators.
    #[must_use]
    pub const fn priority(self) -> Priority {
        match self {
            Self::JointChanges | Self::MissingReplicas | Self::EvictLeaders => Priority::High,
            Self::MisplacedReplicas
            | Self::Learners
            | Self::SurplusReplicas
            | Self::RuleBoundaries
            | Self::LeaderPreference => Priority::Normal,
            Self::ScatterRange
            | Self::GroupLeaders
            | Self::HotReads
            | Self::HotWrites
            | Self::MergeRegions
            | Self::BalanceRegions
            | Self::BalanceLeaders => Priority::Low,
        }
    }
}

/// An operator may replace one with a lower priority, at a step where that is safe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    Low,
    Normal,
    High,
    Manual,
}

/// Who asked for an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    Manual,
    /// A Store that leads a large or busy Region.
    Store,
    Scheduler(Scheduler),
}

impl Origin {
    /// Returns the priority of its operators.
    #[must_use]
    pub const fn priority(self) -> Priority {
        match self {
            Self::Manual => Priority::Manual,
            Self::Store => Priority::Normal,
            Self::Scheduler(scheduler) => scheduler.priority(),
        }
    }
}

/// Whether a scheduler runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Switch {
    #[default]
    On,
    Off,
    PausedUntil(UnixMillis),
}

/// A scheduler, as seen by the current PD leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchedulerView {
    pub scheduler: Scheduler,
    pub switch: Switch,
    /// Why it did or did not act when it last ran.
    pub verdict: String,
    pub totals: SchedulerTotals,
}

/// A scheduler's operators since the current PD leader took over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchedulerTotals {
    pub running: u64,
    pub succeeded: u64,
    /// Cancelled, timed out, or with an unknown outcome.
    pub failed: u64,
    /// Estimated size of the replicas that its successful operators have copied.
    pub copied_bytes: u64,
}

/// An operator, with who started it and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorRecord {
    pub operator: OperatorView,
    pub origin: Origin,
    pub purpose: String,
    pub started: UnixMillis,
    /// `None` while it runs, or if PD's leader changed in the meantime.
    pub ended: Option<UnixMillis>,
}

/// Selects operators.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorFilter {
    pub id: Option<u64>,
    pub region: Option<RegionId>,
    pub state: Option<OperatorState>,
    /// Only operators with a higher id.
    pub after: u64,
    /// From 1 to [`MAX_OPERATOR_HISTORY`].
    pub limit: u32,
}

/// What a Store reports about itself whenever something is wrong, and once more afterwards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreHealth {
    /// 100 while the Store is sick, and 0 otherwise. Older builds report values in between.
    pub slow_score: u8,
    /// It cannot write to its Raft log.
    pub is_stalled: bool,
    /// It rejects new values for lack of space.
    pub is_full: bool,
    /// Its node is shutting down.
    pub is_stopping: bool,
}

/// How much an administrator wants a Store to take.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreTuning {
    /// Its share of the data, from 1 to [`MAX_WEIGHT`].
    pub region_weight: u32,
    /// Its share of the leaders, from 0 to [`MAX_WEIGHT`]. With 0, its leaders are evicted.
    pub leader_weight: u32,
    /// Overrides `schedule.snapshots-per-store`, unless 0.
    pub snapshots: u32,
}

impl Default for StoreTuning {
    fn default() -> Self {
        Self { region_weight: DEFAULT_WEIGHT, leader_weight: DEFAULT_WEIGHT, snapshots: 0 }
    }
}

/// How a Store looks to the schedulers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreScore {
    pub store: StoreId,
    pub tuning: StoreTuning,
    /// It has been silent for so long that its replicas are replaced.
    pub is_down: bool,
    pub is_slow: bool,
    pub is_low_on_space: bool,
    pub health: StoreHealth,
    /// Estimated size of its replicas.
    pub bytes: u64,
    /// What `balance-regions` evens out.
    pub region_score: u64,
    /// What `balance-leaders` evens out, in hundredths of a leader.
    pub leader_score: u64,
    /// The load of the hot Regions that it leads.
    pub leader_load: u64,
    /// The write load of the hot Regions that it has a replica of.
    pub write_load: u64,
}

/// A Region that breaks its placement rule, and what the checkers would do about it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Misfit {
    pub region: RegionId,
    pub rule: RuleName,
    /// In order, each with its purpose.
    pub changes: Vec<(OperatorRequest, String)>,
    /// Estimated size of the replicas to copy.
    pub copied_bytes: u64,
    /// Why the Region would still break the rule afterwards.
    pub obstacle: Option<String>,
}

/// One page of [`ScheduleRequest::CheckRules`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleCheck {
    pub examined: u64,
    pub misfits: Vec<Misfit>,
    /// What remains to be examined.
    pub rest: Option<KeyRange>,
}

/// A request about scheduling.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScheduleRequest {
    /// Returns [`ScheduleReply::Done`].
    ReportHealth {
        store: StoreId,
        health: StoreHealth,
    },
    /// Returns [`ScheduleReply::Scores`].
    Scores,
    /// Changes the given parts of a [`StoreTuning`]. Returns [`ScheduleReply::Done`].
    TuneStore {
        store: StoreId,
        region_weight: Option<u32>,
        leader_weight: Option<u32>,
        snapshots: Option<u32>,
    },
    /// Returns [`ScheduleReply::Schedulers`], as do the next two.
    Schedulers,
    SwitchScheduler {
        scheduler: Scheduler,
        is_on: bool,
    },
    PauseScheduler {
        scheduler: Scheduler,
        length: Duration,
    },
    /// Returns [`ScheduleReply::Operators`], as do the next two.
    Operators(OperatorFilter),
    /// Does nothing if the operator has ended.
    CancelOperator {
        id: u64,
    },
    /// Plans an operator without starting it. Its id is 0.
    PlanOperator {
        region: RegionId,
        request: OperatorRequest,
    },
    /// Returns [`ScheduleReply::Rules`], starting with the default rules.
    Rules,
    /// Adds a rule, or replaces the one with the same name. Returns [`ScheduleReply::Done`].
    SetRule(PlacementRule),
    /// Returns [`ScheduleReply::Done`], even if there is no such rule.
    RemoveRule(RuleName),
    /// Examines the first Regions in `range` as if `set` and `remove` had been applied. Returns
    /// [`ScheduleReply::RuleCheck`].
    CheckRules {
        range: KeyRange,
        set: Option<PlacementRule>,
        remove: Option<RuleName>,
    },
    /// Starts to spread the Regions in a range over all Stores. Returns [`ScheduleReply::Done`].
    Scatter(KeyRange),
    /// Returns [`ScheduleReply::HotRegions`].
    HotRegions {
        limit: u32,
    },
    /// Returns [`ScheduleReply::Settings`].
    Settings,
    /// Sets keys, or unsets those without a value. The caller has checked the result, so it is
    /// refused unless the settings are still at `version`. Returns [`ScheduleReply::Settings`].
    ChangeSettings {
        version: u64,
        changes: BTreeMap<String, Option<String>>,
    },
    /// Returns [`ScheduleReply::SettingChanges`].
    SettingChanges {
        limit: u32,
    },
    /// Returns [`ScheduleReply::Heat`] for the last `period`.
    Heat {
        period: Duration,
    },
    /// Replaces the restrictions of their owner, unless PD has newer ones. Returns [`ScheduleReply::Done`].
    SetRestrictions(Restrictions),
    /// Looks for ranges that no running Store leads. Returns [`ScheduleReply::Unserved`].
    FindUnserved {
        from: Key,
    },
    /// Removes the Stores that are down in `outage`, and gives each range a new, empty Region. The
    /// caller has since checked that no survivor holds any of their keys. Returns [`ScheduleReply::Done`].
    GiveUp {
        outage: lost::Outage,
        ranges: Vec<KeyRange>,
    },
    /// Returns [`ScheduleReply::WithoutMajority`]. Needs [`Feature::Problems`].
    WithoutMajority,
    /// `store` no longer hears the Stores in `silent`. Returns [`ScheduleReply::Done`]. Needs
    /// [`Feature::Health`].
    ReportSilent {
        store: StoreId,
        silent: Vec<StoreId>,
    },
    /// Sets labels of the node of `store`, or removes those without a value. Returns
    /// [`ScheduleReply::Done`]. Needs [`Feature::Labels`].
    LabelNode {
        store: StoreId,
        changes: BTreeMap<String, Option<String>>,
    },
    /// Returns [`ScheduleReply::Done`]. Needs [`Feature::LeaderGroups`].
    ReportSharing(sharing::SharingReport),
}

impl ScheduleRequest {
    /// See [`super::PdRequest::is_change`].
    #[must_use]
    pub fn is_change(&self) -> bool {
        match self {
            Self::TuneStore { .. }
            | Self::LabelNode { .. }
            | Self::SwitchScheduler { .. }
            | Self::PauseScheduler { .. }
            | Self::CancelOperator { .. }
            | Self::SetRule(_)
            | Self::RemoveRule(_)
            | Self::Scatter(_)
            | Self::GiveUp { .. }
            | Self::ChangeSettings { .. } => true,
            // Like a report, restrictions only repeat what is stored elsewhere.
            Self::ReportHealth { .. }
            | Self::ReportSilent { .. }
            | Self::ReportSharing(_)
            | Self::SetRestrictions(_)
            | Self::Scores
            | Self::FindUnserved { .. }
            | Self::WithoutMajority
            | Self::Schedulers
            | Self::Operators(_)
            | Self::PlanOperator { .. }
            | Self::Rules
            | Self::CheckRules { .. }
            | Self::HotRegions { .. }
            | Self::Heat { .. }
            | Self::Settings
            | Self::SettingChanges { .. } => false,
        }
    }

    /// Returns whether PD may have to go through all rules, which takes milliseconds.
    #[must_use]
    pub fn is_costly(&self) -> bool {
        matches!(
            self,
            Self::Rules
                | Self::SetRule(_)
                | Self::RemoveRule(_)
                | Self::CheckRules { .. }
                | Self::SetRestrictions(_)
        )
    }
}

impl From<ScheduleRequest> for super::PdRequest {
    fn from(request: ScheduleRequest) -> Self {
        Self::Schedule(Box::new(request))
    }
}

/// The reply to a [`ScheduleRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScheduleReply {
    Done,
    /// By Store id.
    Scores(Vec<StoreScore>),
    /// Most urgent first.
    Schedulers(Vec<SchedulerView>),
    /// Newest first.
    Operators(Vec<OperatorRecord>),
    Rules(Vec<PlacementRule>),
    RuleCheck(RuleCheck),
    /// Hottest first.
    HotRegions(Vec<RegionRoute>),
    Settings(Settings),
    /// Newest first.
    SettingChanges(Vec<SettingChange>),
    /// Oldest first.
    Heat(Vec<HeatColumn>),
    Unserved(Box<lost::Unserved>),
    WithoutMajority(lost::WithoutMajority),
}

/// The busiest Regions at one time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeatColumn {
    pub at: UnixMillis,
    /// Their ranges, with long keys truncated, and their load.
    pub cells: Vec<(KeyRange, crate::range_change::RegionLoad)>,
}
