//! Finds a lost majority, of PD or of some Regions, and says what still works. Also finds replicas
//! that lag, which do not count towards one.
use super::Severity::{Critical, Warning};
use super::{Facts, Finding, Kind, Survey, nodes_named, plural};
use std::collections::BTreeSet;
use troupe_types::NodeId;
use troupe_types::census::Lag;
use troupe_types::pd::ClusterView;
use troupe_types::pd::schedule::lost::WithoutMajority;

/// What to do about a lost majority once its nodes are known to be gone.
pub const LAST_RESORT: &str = "Only if they are lost for good, use `troupe recover`, which may lose writes: \
                               see docs/operating/accidents.md#a-majority-is-lost";

/// Without PD, only the nodes' own answers tell an election from a lost majority.
pub(super) fn pd_down(facts: &Facts) -> Finding {
    let silent = facts.nodes.iter().filter(|it| it.pulse.is_err()).map(|it| it.info.id);
    let silent: BTreeSet<NodeId> = silent.collect();
    let named = nodes_named(&silent);
    let effect = "Transactions and other requests that need a timestamp fail, and so does most of `troupe ctl`.";
    let raw = if silent.len() > 1 && silent.len() + 1 == facts.nodes.len() {
        "Raw reads and writes fail too, in every Region that has replicas on other nodes."
    } else {
        "A raw request works only if its Region has a majority, and this node knows where that is."
    };
    let (cause, next_step) = match silent.len() {
        0 => (
            "All nodes respond, so it is electing a leader, is overloaded, or its nodes cannot reach each other \
             or write to their disks."
                .to_owned(),
            "If this lasts for more than a few seconds, read the nodes' logs, and check their disks and network."
                .to_owned(),
        ),
        // One node of several is no majority, unless PD has fewer than three replicas.
        1 if facts.nodes.len() > 2 => (
            format!("There is no response from {named} either, which may have led it."),
            format!("If no other node takes over within seconds, bring back {named} or the network to it."),
        ),
        _ => (
            format!("There is no response from {named} either, so it has probably lost its majority."),
            format!(
                "Bring back {named}; the cluster then resumes by itself and loses nothing. If they are running, \
                 this node is cut off: check its network, and use the others. {LAST_RESORT}."
            ),
        ),
    };
    Finding {
        why: format!("{cause} {effect} {raw}"),
        next_step,
        page: Some("actors".to_owned()),
        ..Finding::new(Kind::PdDown, Critical, "The Placement Driver does not respond".to_owned())
    }
}

pub(super) fn no_majority(
    facts: &Facts,
    cluster: &ClusterView,
    regions: &WithoutMajority,
) -> Option<Finding> {
    let title = match regions.count {
        0 if regions.has_unreported => "Some Regions have no leader".to_owned(),
        0 => return None,
        1 => "1 Region has no majority".to_owned(),
        count => format!("{count} Regions have no majority"),
    };
    let cause = match (regions.count, regions.has_unreported) {
        (0, _) => {
            "Stores are down, and some ranges have not reported to the Placement Driver's current leader."
        }
        (_, false) => "Too many of their replicas are on Stores that are down.",
        (_, true) => {
            "Too many of their replicas are on Stores that are down. Further ranges have not reported to the \
             Placement Driver's current leader."
        }
    };
    let is_down = |silent_ms: Option<u64>| silent_ms.is_none_or(|ms| ms > facts.silent_after_ms);
    let down = cluster.stores.iter().filter(|it| is_down(it.silent_ms)).map(|it| it.info.node);
    let down: BTreeSet<NodeId> = down.collect();
    let named = if down.is_empty() { "their nodes".to_owned() } else { nodes_named(&down) };
    Some(Finding {
        why: format!(
            "{cause} Reads, writes and transactions that need their keys fail, and garbage collection waits. \
             Other Regions keep serving."
        ),
        next_step: format!(
            "Bring back {named}; the Regions then resume by themselves and lose nothing. {LAST_RESORT}."
        ),
        page: Some(regions.first.map_or("regions".to_owned(), |id| format!("region/{id}"))),
        ..Finding::new(Kind::NoMajority, Critical, title)
    })
}

pub(super) fn check_lags(facts: &Facts, survey: &mut Survey) {
    let stores = facts.cluster.as_ref().map_or(&[][..], |it| &it.stores);
    for lag in survey.known("replicas that lag", &facts.lags).into_iter().flatten() {
        let node = stores.iter().find(|it| it.info.id == lag.store).map(|it| it.info.node);
        survey.findings.push(Finding { node, store: Some(lag.store), ..behind(lag) });
    }
}

fn behind(&Lag { store, regions, stuck, blocking }: &Lag) -> Finding {
    let (severity, effect) = match blocking {
        0 => (Warning, "Until then, the loss of another node can stop their writes.".to_owned()),
        count => (Critical, format!("Writes to {} are waiting for that.", plural(count, "Region"))),
    };
    let next_step = match stuck {
        0 => "Wait, and ask `troupe ctl node can-stop` before you stop another node. If the number does not \
              fall, check the Store's disk and network, and `snapshot.rate-per-second`."
            .to_owned(),
        count => format!(
            "Remove the cause for {} that cannot catch up: `troupe ctl stores` shows halted replicas and free \
             space. Ask `troupe ctl node can-stop` before you stop another node.",
            plural(count, "replica")
        ),
    };
    let title = format!("Store {store} is behind in {}", plural(regions.count, "Region"));
    Finding {
        why: format!(
            "Its replicas there count towards a majority only once they have caught up. {effect}"
        ),
        next_step,
        page: Some(format!("region/{}", regions.first)),
        ..Finding::new(Kind::ReplicasBehind, severity, title)
    }
}
