//! Finds the links that nodes route around.
use super::Severity::Warning;
use super::{Facts, Finding, Kind, Survey, nodes_named};
use std::collections::{BTreeMap, BTreeSet};
use troupe_actors::runtime::observe::health::Symptom;
use troupe_types::NodeId;

/// The bad links from one node to those with higher ids.
#[derive(Default)]
struct Links {
    ends: BTreeSet<NodeId>,
    relays: BTreeSet<NodeId>,
}

pub(super) fn check(facts: &Facts, survey: &mut Survey) {
    // All links of such a node are bad, and its own problem says so. No relay helps it.
    let has_bad_network = |id: NodeId| {
        let nodes = facts.nodes.iter().filter(|node| node.info.id == id);
        let mut verdicts = nodes.flat_map(|node| node.sick.iter().flat_map(BTreeMap::values));
        verdicts.any(|it| it.symptom == Symptom::Network && !it.is_past)
    };
    let mut bad: BTreeMap<NodeId, Links> = BTreeMap::new();
    for node in facts.nodes.iter().filter(|node| node.pulse.is_ok()) {
        let from = node.info.id;
        let relays = survey.known(&format!("the links of node {from}"), &node.relays);
        let is_alone = |(to, _): &(&NodeId, _)| ![from, **to].into_iter().any(has_bad_network);
        for (to, relay) in relays.into_iter().flatten().filter(is_alone) {
            let links = bad.entry(from.min(*to)).or_default();
            links.ends.insert(from.max(*to));
            links.relays.insert(*relay);
        }
    }
    survey.findings.extend(bad.iter().map(|(node, links)| cut(*node, links)));
}

fn cut(node: NodeId, links: &Links) -> Finding {
    let (ends, relays) = (nodes_named(&links.ends), nodes_named(&links.relays));
    let title = format!("The link between node {node} and {ends} is cut, lossy or slow");
    Finding {
        why: format!(
            "Their traffic goes through {relays}, so requests succeed, but may take longer."
        ),
        next_step: format!(
            "Repair the network between them, and keep {relays} running until then. They go direct again by \
             themselves."
        ),
        page: Some(format!("logs?node={node}&find=relay")),
        node: Some(node),
        ..Finding::new(Kind::LinkCut, Warning, title)
    }
}
