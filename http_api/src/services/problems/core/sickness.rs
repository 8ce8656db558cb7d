//! Repeats the Stores' own verdicts on their health.
use super::Severity::Warning;
use super::{Facts, Finding, Kind, Survey};
use troupe_actors::runtime::observe::health::{Sickness, Symptom};
use troupe_types::pd::schedule::SLOW_SCORE;
use troupe_types::{NodeId, StoreId};

pub(super) fn check(facts: &Facts, survey: &mut Survey) {
    let mut sick = Vec::new();
    for node in &facts.nodes {
        let id = node.info.id;
        match &node.sick {
            Ok(stores) => sick.extend(stores.iter().map(|(store, it)| (id, *store, Some(*it)))),
            Err(_) => sick.extend(reported_to_pd(facts, id).map(|store| (id, store, None))),
        }
    }
    for (node, store, sickness) in sick {
        let is_explained = |it: &Finding| {
            it.store == Some(store) && matches!(it.kind, Kind::StoreDown | Kind::DiskStalled)
        };
        if !survey.findings.iter().any(is_explained) {
            survey.findings.push(describe(node, store, sickness));
        }
    }
}

/// A node that does not answer, or runs an older build, may still have told PD.
fn reported_to_pd(facts: &Facts, node: NodeId) -> impl Iterator<Item = StoreId> {
    let scores = facts.scores.iter().flatten().filter(|it| it.health.slow_score >= SLOW_SCORE);
    scores.map(|it| it.store).filter(move |store| {
        let mut stores = facts.cluster.iter().flat_map(|it| &it.stores);
        stores.any(|it| (it.info.id, it.info.node) == (*store, node))
    })
}

fn describe(node: NodeId, store: StoreId, sickness: Option<Sickness>) -> Finding {
    let (kind, title, next_step) = match sickness.map(|it| it.symptom) {
        _ if sickness.is_some_and(|it| it.is_past) => {
            (Kind::SickStore, "has been sick repeatedly", "Wait, if you have already repaired")
        }
        Some(Symptom::Log | Symptom::Engine | Symptom::Reads) => {
            (Kind::SlowDisk, "is waiting for its disk", "Check the disk of")
        }
        Some(Symptom::Compactions) => {
            (Kind::SlowDisk, "is waiting for its compactions", "Check the disk and the CPU of")
        }
        Some(Symptom::Cpu) => (
            Kind::SickStore,
            "is short of CPU",
            "Look for a CPU limit, busy processes or pauses on",
        ),
        Some(Symptom::Network) => (Kind::SickStore, "answers late", "Check the network of"),
        Some(Symptom::Flapping) => {
            (Kind::SickStore, "keeps going away", "Check the log and the network of")
        }
        Some(Symptom::Memory) => {
            (Kind::SickStore, "is short of memory", "Raise node.memory, or move replicas off")
        }
        None => (Kind::SickStore, "is sick", "Read the log of"),
    };
    let cause = sickness.map(|it| format!(": {it}")).unwrap_or_default();
    let page = match sickness.map(|it| it.symptom) {
        Some(Symptom::Log) => "actors".to_owned(),
        _ => format!("logs?node={node}"),
    };
    Finding {
        why: format!(
            "Store {store} on node {node} is sick{cause}. Its leaders move wherever a healthy Store can take them."
        ),
        next_step: format!("{next_step} node {node}."),
        page: Some(page),
        node: Some(node),
        store: Some(store),
        ..Finding::new(kind, Warning, format!("Store {store} {title}"))
    }
}
