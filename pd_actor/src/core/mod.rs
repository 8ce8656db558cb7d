//! The Placement Driver's logic, as a pure state machine.
//!
//! | module | responsibility |
//! |---|---|
//! | [`leadership`] | whether this node leads PD: claim, fencing, stepping down |
//! | [`rows`] | persistent state and its encoding |
//! | [`writer`] | in-flight writes and the replies waiting for them |
//! | [`serving`] | leader state and request dispatch |
//! | [`members`] | nodes and Stores: join, register, drain, remove |
//! | `labels` | a node's labels, from its configuration or an operator |
//! | [`bootstrap`] | the initial rows and data Regions |
//! | [`ids`], [`tso`] | unique ids and timestamps |
//! | [`gc`] | safe points of the transactional space, and barriers |
//! | `drops` | ranges whose history was dropped |
//! | [`heartbeats`] | Store and Region reports, and the instructions sent in reply |
//! | [`stores`] | what Stores have reported, their scores and their weights |
//! | [`routes`], [`tally`] | which Region holds a key, and the sums for each Store |
//! | `standby` | a copy of the routes, for the time after a failover |
//! | [`troubles`] | since when replicas have been down or left over |
//! | `timeouts` | Regions whose repairs time out |
//! | [`rules`] | placement rules, and how well a Region meets its own |
//! | `geo` | homes, the distances between regions, and what the loss of one would do |
//! | `groups` | which Regions share transactions, and how busy the Stores are |
//! | [`view`] | all of the above, read-only |
//! | [`schedule`] | schedulers and checkers, and the admission of their operators |
//! | `patrol` | finds the Regions that need a checker or a report |
//! | [`operators`], [`plan`] | step-by-step changes to a Region, and their history |
//! | [`splits`], [`merges`] | changes to a Region's range |
//! | [`access`] | users, join tokens and certificates |
//! | `versions` | the lowest version among the nodes |
//! | `settings` | settings for the whole cluster |
//! | [`boundaries`] | pinned boundaries and keep-together rules |
//! | [`history`] | completed splits and merges |
//! | [`lag`] | how much data lagging replicas hold and are missing |
//!
//! ```text
//! lease, LocalStatus ─► leadership ─► Follower ─► ReadClaim ─► WriteClaim ─► Load ─► Serving
//!                           ▲                                                         │
//!                           └──── Rejected, lost lead, unknown outcome ◄──────────────┘
//! ```
pub mod access;
pub mod bootstrap;
pub mod boundaries;
mod catalog;
mod clone;
mod drops;
pub mod gc;
mod geo;
mod groups;
pub mod heartbeats;
pub mod heat;
pub mod history;
pub mod ids;
mod labels;
pub(super) mod lag;
pub mod leadership;
pub mod members;
pub mod merges;
pub mod operators;
mod patrol;
pub mod plan;
pub mod routes;
pub mod rows;
pub mod rules;
pub mod schedule;
pub mod serving;
mod settings;
pub mod splits;
mod standby;
pub mod stores;
pub mod tally;
mod timeouts;
pub mod troubles;
pub mod tso;
mod versions;
pub mod view;
pub mod writer;

pub use bootstrap::BootstrapPlan;
pub use leadership::{Core, LocalStatus};
pub use schedule::{MergeLimits, Plan, Planner, Task};

use bytes::Bytes;
use rows::RowChange;
use std::time::Duration;
use troupe_config::{PdConfig, ScheduleConfig};
use troupe_types::pd::schedule::Scheduler;
use troupe_types::pd::{NodeInfo, PdRequest, PdResult};
use troupe_types::request::RegionTarget;
use troupe_types::{Key, KeyRange, Moment, Region, StoreId, Term, UnixMillis};

/// Identifies a request within one incarnation of the actor.
pub type RequestId = u64;
/// Identifies a load or write within one incarnation of the actor.
pub type EffectId = u64;

/// An event for the core to handle.
#[derive(Clone, Debug)]
pub enum Input {
    Tick,
    /// A local Store reported the status of its replica of the system Region.
    LocalStatus(LocalStatus),
    /// The result of [`Output::LoadRows`]. The error is a human-readable message.
    RowsLoaded {
        id: EffectId,
        /// Rows in key order.
        rows: Result<Vec<(Key, Bytes)>, String>,
    },
    /// The result of [`Output::WriteRows`].
    WriteDone {
        id: EffectId,
        outcome: WriteOutcome,
    },
    /// The Store has accepted [`Output::RequestAllReports`].
    Reporting {
        store: StoreId,
        asked: Moment,
    },
    /// The result of [`Output::Plan`], in the same order. `None` stands for an actor that is down.
    Planned(Vec<(Scheduler, Option<Plan>)>),
    /// The settings have changed. The tick must stay the same.
    Configure(Box<PdOptions>),
    Request {
        /// Echoed in the reply.
        id: RequestId,
        request: PdRequest,
    },
}

/// The outcome of writing rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The rows are durable.
    Done,
    /// The claim had changed: another node leads PD. Nothing was written.
    Rejected,
    /// Nothing was written; the same write may succeed soon.
    TryAgain,
    /// The rows may or may not have been written.
    Unknown { why: String },
}

/// An effect for the actor to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Read rows of the system Region at its leader.
    LoadRows {
        /// Echoed in the result.
        id: EffectId,
        /// The Store whose replica leads.
        store: StoreId,
        range: KeyRange,
    },
    /// Write rows of the system Region.
    WriteRows {
        /// Echoed in the result.
        id: EffectId,
        /// The Store whose replica leads.
        store: StoreId,
        /// Precondition: the current values of these rows.
        expect: Vec<RowChange>,
        rows: Vec<RowChange>,
    },
    Reply {
        id: RequestId,
        result: PdResult,
    },
    /// Ask the leader on `store` to report now, because PD can send commands only in its replies.
    /// Best effort.
    RequestReport {
        store: StoreId,
        target: RegionTarget,
    },
    /// Ask every leader on the Store to report now. Repeated until [`Input::Reporting`].
    RequestAllReports(StoreId),
    /// Send [`PdRequest::CopyRoutes`] to the node at `address`. Best effort.
    CopyRoutes {
        address: String,
        regions: Vec<Region>,
    },
    /// Let each of these schedulers make a plan.
    Plan(Vec<Task>),
    /// Publish the current nodes and their Stores.
    UpdateDirectory(Vec<(NodeInfo, Vec<StoreId>)>),
    /// Log a message.
    Note(String),
}

/// PD's timeouts and limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PdOptions {
    /// Time between ticks. The Stores' Raft tick is a good value.
    pub tick: Duration,
    /// How far ahead the timestamp bound is persisted.
    pub tso_window: Duration,
    /// A Store silent for longer gets no new replicas. Also how long a single leader must see a
    /// replica up before it counts as recovered, and how long a new replica may be down before it
    /// is abandoned.
    pub silent_after: Duration,
    /// A Store gets nothing for balance until it has been up and well for this long.
    pub warm_up: Duration,
    /// The shortest time between two rounds of the schedulers.
    pub round_gap: Duration,
    /// What a replica adds to its Store's score, in addition to its size.
    pub replica_bytes: u64,
    pub schedule: ScheduleConfig,
    /// A learner without an operator is removed (or promoted) after this time.
    pub learner_grace: Duration,
    /// An operator that takes longer is abandoned.
    pub operator_timeout: Duration,
    /// `None` turns automatic merges off.
    pub auto_merge: Option<MergeLimits>,
    pub certificate_lifetime: Duration,
}

impl PdOptions {
    /// Returns the defaults for a Raft tick of `tick` (1 s in production, less in tests), without
    /// automatic merges, balancing or pauses between snapshots.
    #[must_use]
    pub fn for_tick(tick: Duration) -> Self {
        Self {
            tick,
            tso_window: Duration::from_secs(2),
            silent_after: Duration::from_secs(30),
            warm_up: tick * 20,
            round_gap: tick / 10,
            replica_bytes: 64 << 20,
            schedule: ScheduleConfig {
                balance: false,
                snapshot_interval: Duration::ZERO,
                ..ScheduleConfig::default()
            },
            learner_grace: Duration::from_secs(60),
            operator_timeout: Duration::from_secs(600),
            auto_merge: None,
            certificate_lifetime: PdConfig::default().certificate_lifetime,
        }
    }

    /// Returns the silence after which a Store has probably missed a heartbeat.
    fn late_after(&self) -> Duration {
        self.silent_after * 2 / 3
    }

    /// Returns the timeout for an automatic operator's steps before its snapshot.
    fn step_timeout(&self) -> Duration {
        (self.tick * 20).max(Duration::from_secs(2))
    }

    /// Returns the timeout of a split or merge that moves no replicas. It normally takes a few
    /// ticks, and no checker can repair the Region in the meantime.
    fn range_timeout(&self) -> Duration {
        self.operator_timeout.min(self.tick * 60)
    }
}

/// The context of one step of the core: the current time, the lease and the output buffer.
pub struct Turn<'a> {
    /// Monotonic time.
    pub now: Moment,
    /// Wall clock.
    pub unix: UnixMillis,
    /// The local Store that has the system Region's lease, and its term. Read after the input arrived.
    pub lease: Option<(StoreId, Term)>,
    pub out: &'a mut Vec<Output>,
}

impl Turn<'_> {
    fn lease_term(&self) -> Option<Term> {
        self.lease.map(|(_, term)| term)
    }

    pub(crate) fn reply(&mut self, id: RequestId, result: PdResult) {
        self.out.push(Output::Reply { id, result });
    }

    pub(crate) fn note(&mut self, text: impl Into<String>) {
        self.out.push(Output::Note(text.into()));
    }
}

#[cfg(test)]
pub(crate) mod tests;
