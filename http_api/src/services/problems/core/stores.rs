//! Finds what is wrong with Stores, and asks `majorities` about the rest that PD knows.
use super::Severity::{Critical, Warning};
use super::majorities::{no_majority, pd_down};
use super::{Facts, Finding, Kind, Survey, duration, plural};
use std::collections::BTreeMap;
use troupe_types::StoreId;
use troupe_types::pd::StoreView;
use troupe_types::pd::schedule::StoreScore;

pub(super) fn check(facts: &Facts, survey: &mut Survey) {
    let Some(cluster) = survey.known("Stores", &facts.cluster) else {
        survey.findings.push(pd_down(facts));
        survey.known("the majorities of Regions", &facts.majority);
        return;
    };
    let majority = survey.known("the majorities of Regions", &facts.majority);
    survey.findings.extend(majority.and_then(|it| no_majority(facts, cluster, it)));
    let scores = survey.known("full disks", &facts.scores).map_or(&[][..], Vec::as_slice);
    let scores: BTreeMap<StoreId, &StoreScore> = scores.iter().map(|it| (it.store, it)).collect();
    for store in &cluster.stores {
        let score = scores.get(&store.info.id).copied();
        let found = match down(facts, store, score) {
            Some(down) => vec![down],
            None => [space(store, score), stalled(store, score), halted(store)]
                .into_iter()
                .flatten()
                .collect(),
        };
        let (node, store) = (Some(store.info.node), Some(store.info.id));
        survey.findings.extend(found.into_iter().map(|it| Finding { node, store, ..it }));
    }
}

fn down(facts: &Facts, store: &StoreView, score: Option<&StoreScore>) -> Option<Finding> {
    let (id, node) = (store.info.id, store.info.node);
    let responds = facts.nodes.iter().any(|it| it.info.id == node && it.pulse.is_ok());
    let heard = match store.silent_ms {
        Some(ms) if ms <= facts.silent_after_ms => return None,
        Some(ms) => format!("It last reported {} ago.", duration(ms)),
        // PD's leader is new, and the Store's first report is on its way.
        None if responds => return None,
        None => "It has not reported to the Placement Driver's current leader.".to_owned(),
    };
    let repair = match score.is_some_and(|it| it.is_down) {
        true => "Its replicas are replaced",
        false => "If it stays away, its replicas will be replaced",
    };
    let next_step = match responds {
        true => {
            format!("Node {node} responds, so read its log, and check its disks and its network.")
        }
        false => format!(
            "Bring back node {node} or the network to it. If it is gone for good, \
             see docs/operating/maintenance.md#replacing-a-node."
        ),
    };
    Some(Finding {
        why: format!(
            "{heard} {repair} where their Region has a majority and another Store is available."
        ),
        next_step,
        page: Some(format!("regions?store={id}")),
        ..Finding::new(Kind::StoreDown, Critical, format!("Store {id} does not respond"))
    })
}

fn space(store: &StoreView, score: Option<&StoreScore>) -> Option<Finding> {
    let (id, node, score) = (store.info.id, store.info.node, score?);
    let (kind, severity, title, effect) = if score.health.is_full {
        (Kind::DiskFull, Critical, "has a full disk", "It rejects new values")
    } else if score.is_low_on_space {
        (Kind::LowSpace, Warning, "is low on space", "It will reject new values once it is full")
    } else {
        return None;
    };
    let (free, all) = (store.stats.available_bytes >> 20, store.stats.capacity_bytes >> 20);
    Some(Finding {
        why: format!("{free} of {all} MiB are free. {effect}."),
        next_step: format!("Free space or inodes on node {node}, delete data, or add a node."),
        page: Some(format!("regions?store={id}")),
        ..Finding::new(kind, severity, format!("Store {id} {title}"))
    })
}

fn stalled(store: &StoreView, score: Option<&StoreScore>) -> Option<Finding> {
    let (id, node) = (store.info.id, store.info.node);
    score?.health.is_stalled.then(|| Finding {
        why: "Its Raft log makes no progress. Other Stores take over the Regions that have a majority without it."
            .to_owned(),
        next_step: format!("Check the disk of node {node}."),
        page: Some(format!("logs?node={node}")),
        ..Finding::new(Kind::DiskStalled, Critical, format!("Store {id} cannot write"))
    })
}

fn halted(store: &StoreView) -> Option<Finding> {
    let (id, count) = (store.info.id, store.stats.halted);
    let title = format!("Store {id} has {} out of service", plural(count, "replica"));
    (count > 0).then(|| Finding {
        why: "They crashed too often, cannot apply an entry, or failed a consistency check. They are replaced where \
              their Region has a healthy majority."
            .to_owned(),
        next_step: format!("Read the log of node {}. Unless it asks for a newer build, report the bug with `troupe debug bundle`.", store.info.node),
        page: Some("actors".to_owned()),
        ..Finding::new(Kind::ReplicasHalted, Critical, title)
    })
}
