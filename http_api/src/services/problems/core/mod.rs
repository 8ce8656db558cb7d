//! Decides from the cluster's facts what needs attention. Pure.
//!
//! | file | finds |
//! |---|---|
//! | `majorities` | PD or Regions without a majority, and replicas that lag |
//! | `stores` | what is wrong with Stores and their disks |
//! | `sickness` | Stores that are much slower than their peers |
//! | `nodes` | silent nodes, clocks, certificates, versions, crashes and failing requests |
//! | `links` | links that nodes route around |
//! | `geo` | breaches of strict homes, and two regions that need each other |
//! | `work` | failing jobs, stalled garbage collection and old locks |
//!
//! Monitors see the findings, so only [`Finding::error`] may contain keys or values.
mod geo;
mod links;
mod majorities;
mod nodes;
mod sickness;
mod stores;
mod work;

pub use majorities::LAST_RESORT;
pub use work::old_lock_limit;

use std::collections::{BTreeMap, BTreeSet};
use troupe_actors::client::kv_service::OldLocks;
use troupe_actors::runtime::observe::health::Sickness;
use troupe_actors::runtime::observe::pulse::Pulse;
use troupe_actors::runtime::observe::vitals::Vitals;
use troupe_types::census::Lag;
use troupe_types::pd::homes::GeoView;
use troupe_types::pd::schedule::StoreScore;
use troupe_types::pd::schedule::lost::WithoutMajority;
use troupe_types::pd::{ClusterView, NodeInfo};
use troupe_types::txn::gc::{GcRound, GcState};
use troupe_types::{NodeId, StoreId, UnixMillis};

// Earlier paths of items that have moved.
pub use crate::state::survey::{Finding, Kind, Severity, Survey};

/// A fact, or the reason why it is not known.
pub type Answer<T> = Result<T, String>;

/// Everything that a survey has learned.
pub struct Facts {
    /// By the clock of timestamps, which may be ahead of `date`.
    pub now: UnixMillis,
    pub date: UnixMillis,
    /// A Store that has not reported for this long is down.
    pub silent_after_ms: u64,
    pub cluster: Answer<ClusterView>,
    pub scores: Answer<Vec<StoreScore>>,
    pub majority: Answer<WithoutMajority>,
    pub lags: Answer<Vec<Lag>>,
    pub geo: Answer<GeoView>,
    pub gc: Answer<GcFacts>,
    pub jobs: Answer<Vec<JobFacts>>,
    pub locks: Answer<OldLocks>,
    pub nodes: Vec<NodeFacts>,
}

/// The state of garbage collection, and its settings.
pub struct GcFacts {
    pub state: GcState,
    pub round: Option<GcRound>,
    pub life_time_ms: u64,
    pub interval_ms: u64,
}

/// A job, in the words of `/v1/jobs`.
pub struct JobFacts {
    pub name: String,
    pub kind: &'static str,
    pub state: &'static str,
    /// 0 if another program runs it.
    pub node: NodeId,
    pub error: Option<String>,
}

/// What a node has said about itself.
pub struct NodeFacts {
    pub info: NodeInfo,
    pub pulse: Answer<Pulse>,
    pub vitals: Answer<Vitals>,
    /// The relay of each node that it does not reach directly.
    pub relays: Answer<BTreeMap<NodeId, NodeId>>,
    /// Those of its Stores that are sick.
    pub sick: Answer<BTreeMap<StoreId, Sickness>>,
}

impl Survey {
    /// Examines `facts`.
    #[must_use]
    pub fn of(facts: &Facts) -> Self {
        let mut survey = Self { at: facts.date, findings: Vec::new(), unchecked: Vec::new() };
        stores::check(facts, &mut survey);
        sickness::check(facts, &mut survey);
        majorities::check_lags(facts, &mut survey);
        nodes::check(facts, &mut survey);
        links::check(facts, &mut survey);
        geo::check(facts, &mut survey);
        work::check(facts, &mut survey);
        survey.findings.sort_by_key(|it| (it.severity, it.kind));
        survey
    }

    /// Returns the fact, or notes that `what` could not be checked.
    fn known<'a, T>(&mut self, what: &str, answer: &'a Answer<T>) -> Option<&'a T> {
        answer
            .as_ref()
            .inspect_err(|why| self.unchecked.push((what.to_owned(), (*why).clone())))
            .ok()
    }
}

fn plural(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Returns "node 2" or "nodes 2, 3 and 5". Of many nodes, it names the first few.
fn nodes_named(nodes: &BTreeSet<NodeId>) -> String {
    const NAMED: usize = 5;
    let mut names: Vec<String> = nodes.iter().take(NAMED).map(NodeId::to_string).collect();
    names.extend((nodes.len() > NAMED).then(|| format!("{} more", nodes.len() - NAMED)));
    match names.split_last() {
        None => "no node".to_owned(),
        Some((only, [])) => format!("node {only}"),
        Some((last, others)) => format!("nodes {} and {last}", others.join(", ")),
    }
}

fn duration(ms: u64) -> String {
    match ms / 1000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    }
}
