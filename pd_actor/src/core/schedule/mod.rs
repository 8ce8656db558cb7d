//! Schedulers and checkers, and the controller that admits their operators.
//!
//! `docs/internals/scheduling.md` has a diagram.
//!
//! Each [`Planner`] is the core of one actor. It reads a [`View`] and returns a [`Plan`], so it cannot
//! change anything itself. The work of a round is bounded, whatever the number of Regions.
//!
//! | file | subject |
//! |---|---|
//! | `controller.rs` | rounds, admission, switches and verdicts |
//! | `cooldowns.rs` | recent moves that must not be undone |
//! | `candidate.rs` | a Store's scores and limits |
//! | `draft.rs` | a plan in the making, and its effect on the Stores |
//! | `target.rs` | which Stores may take a replica |
//! | `checkers/`, `balancers/` | the decisions |
//! | `requests.rs` | dispatches the API's requests |
mod balancers;
mod candidate;
mod checkers;
mod controller;
mod cooldowns;
mod draft;
mod requests;
mod target;

pub use checkers::merge::MergeLimits;
pub use controller::{Controller, Task};

pub(super) use candidate::Candidate;
pub(super) use checkers::{Finding, first_finding};
pub(super) use cooldowns::Cooldown;
pub(super) use draft::Draft;

use super::view::View;
use balancers::Cursors;
use balancers::groups::Agenda;
use troupe_types::pd::OperatorRequest;
use troupe_types::pd::schedule::Scheduler;
use troupe_types::{Key, RegionEpoch, RegionId};

/// An operator that a scheduler wants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    region: RegionId,
    /// The proposal is dropped if the Region has changed since.
    epoch: RegionEpoch,
    request: OperatorRequest,
    purpose: String,
}

/// The result of one scheduler's round.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    proposals: Vec<Proposal>,
    /// Regions whose change has to wait for a limit.
    waiting: Vec<RegionId>,
    /// Regions for which the round had no time.
    unexamined: Vec<RegionId>,
    /// The start of a range that is being scattered, and the key up to which it is now even.
    scattered: Option<(Key, Key)>,
    /// Why the scheduler did or did not act; `None` if a checker found nothing.
    verdict: Option<String>,
}

/// The core of one scheduler or checker. It only remembers where its searches stopped, and the moves
/// that take several rounds.
#[derive(Debug)]
pub struct Planner {
    scheduler: Scheduler,
    cursors: Cursors,
    agenda: Agenda,
}

impl Planner {
    /// Creates the core of `scheduler`.
    #[must_use]
    pub fn new(scheduler: Scheduler) -> Self {
        Self { scheduler, cursors: Cursors::default(), agenda: Agenda::default() }
    }

    /// Runs one round. A checker examines `regions`, and the others ignore them.
    pub fn plan(&mut self, view: View<'_>, regions: &[RegionId]) -> Plan {
        let mut draft = Draft::new(view, self.scheduler);
        let cursors = &mut self.cursors;
        match self.scheduler {
            Scheduler::BalanceRegions => balancers::regions::plan(&mut draft, cursors),
            Scheduler::BalanceLeaders => balancers::leaders::plan(&mut draft, cursors),
            Scheduler::EvictLeaders => balancers::evict::plan(&mut draft, cursors),
            Scheduler::GroupLeaders => balancers::groups::plan(&mut draft, &mut self.agenda),
            Scheduler::HotReads => balancers::hot::plan_reads(&mut draft, cursors),
            Scheduler::HotWrites => balancers::hot::plan_writes(&mut draft, cursors),
            Scheduler::ScatterRange => balancers::scatter::plan(&mut draft),
            Scheduler::MergeRegions => checkers::merge::plan(&mut draft, regions),
            Scheduler::JointChanges
            | Scheduler::MissingReplicas
            | Scheduler::MisplacedReplicas
            | Scheduler::Learners
            | Scheduler::SurplusReplicas
            | Scheduler::RuleBoundaries
            | Scheduler::LeaderPreference => checkers::plan(&mut draft, regions),
        }
        draft.finish()
    }
}
