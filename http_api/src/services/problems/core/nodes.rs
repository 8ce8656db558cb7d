//! Finds what is wrong with nodes.
use super::Severity::{Critical, Warning};
use super::{Facts, Finding, Kind, NodeFacts, Survey, duration};
use std::collections::BTreeMap;
use troupe_actors::runtime::cluster_clock::MAX_OFFSET_MS;
use troupe_actors::runtime::observe::pulse::Pulse;
use troupe_types::{NodeId, UnixMillis};

const DAY_MS: u64 = 24 * 3_600_000;
const CERTIFICATE_NOTICE_MS: u64 = 14 * DAY_MS;
/// How long a crash stays on the list.
const CRASH_NOTICE_MS: u64 = 600_000;

pub(super) fn check(facts: &Facts, survey: &mut Survey) {
    for NodeFacts { info, pulse, vitals, .. } in &facts.nodes {
        let (node, mut found) = (info.id, Vec::new());
        match pulse {
            Ok(pulse) => found.extend(crash(node, pulse, facts.date)),
            Err(why) => {
                survey.unchecked.push((format!("node {node}"), why.clone()));
                let is_explained =
                    |it: &Finding| it.kind == Kind::StoreDown && it.node == Some(node);
                found.extend((!survey.findings.iter().any(is_explained)).then(|| silent(node)));
            }
        }
        let what = format!("the clock and certificate of node {node}");
        if let Some(vitals) = pulse.as_ref().ok().and_then(|_| survey.known(&what, vitals)) {
            found.extend(clock(node, vitals.clock_offset_ms));
            found.extend(vitals.certificate.and_then(|it| certificate(node, it, facts.date)));
        }
        survey.findings.extend(found.into_iter().map(|it| Finding { node: Some(node), ..it }));
    }
    survey.findings.extend(versions(&facts.nodes));
    survey.findings.extend(failures(&facts.nodes));
}

fn silent(node: NodeId) -> Finding {
    Finding {
        why: "It is down, overloaded, or cut off from the node that asked.".to_owned(),
        next_step: "Check its process and its network.".to_owned(),
        page: Some("actors".to_owned()),
        ..Finding::new(Kind::NodeSilent, Critical, format!("Node {node} does not respond"))
    }
}

fn crash(node: NodeId, pulse: &Pulse, date: UnixMillis) -> Option<Finding> {
    let crash = pulse.crashes.first()?;
    let age = date.get().saturating_sub(crash.at.get());
    let outcome = match crash.verdict.as_str() {
        "restart" => "its supervisor has restarted it",
        _ => "has not been restarted",
    };
    let title = format!("The actor {} has crashed on node {node}", crash.name);
    (age < CRASH_NOTICE_MS).then(|| Finding {
        why: format!("It panicked {} ago, and {outcome}.", duration(age)),
        next_step: "Report this bug with `troupe debug bundle`.".to_owned(),
        page: Some(format!("actors?node={node}&actor={}", crash.actor)),
        error: Some(crash.panic.clone()),
        ..Finding::new(Kind::ActorCrashed, Warning, title)
    })
}

fn clock(node: NodeId, offset_ms: i64) -> Option<Finding> {
    let (by, side) = (offset_ms.unsigned_abs(), if offset_ms > 0 { "ahead of" } else { "behind" });
    (by > MAX_OFFSET_MS).then(|| Finding {
        why: format!(
            "It is {} {side} the cluster's time. If most clocks go wrong, values and old versions can expire early.",
            duration(by)
        ),
        next_step: format!("Correct the clock of node {node}, and check its time service."),
        page: Some(format!("logs?node={node}&find=clock")),
        ..Finding::new(Kind::WrongClock, Warning, format!("The clock of node {node} is wrong"))
    })
}

fn certificate(
    node: NodeId,
    (from, until): (UnixMillis, UnixMillis),
    date: UnixMillis,
) -> Option<Finding> {
    let (life, left) =
        (until.get().saturating_sub(from.get()), until.get().saturating_sub(date.get()));
    // A node renews its certificate after a third of its life, however short that is.
    let notice = CERTIFICATE_NOTICE_MS.min(life / 3);
    let title = match left {
        0 => format!("The certificate of node {node} has expired"),
        _ => format!("The certificate of node {node} expires in {}", duration(left)),
    };
    let severity = if left < DAY_MS { Critical } else { Warning };
    (left <= notice).then(|| Finding {
        why: "It has not been renewed. Clients and other nodes refuse an expired certificate.".to_owned(),
        next_step: "Look for the reason in the node's log. If your own authority issued it, replace `node.crt`."
            .to_owned(),
        page: Some(format!("logs?node={node}&find=certificate")),
        ..Finding::new(Kind::CertificateExpiring, severity, title)
    })
}

fn versions(nodes: &[NodeFacts]) -> Option<Finding> {
    let mut builds: BTreeMap<_, Vec<NodeId>> = BTreeMap::new();
    for NodeFacts { info, .. } in nodes {
        builds.entry((info.supports(), info.version.as_str())).or_default().push(info.id);
    }
    let describe = |((_, build), nodes): (&(_, &str), &Vec<NodeId>)| match nodes.len() {
        1 => format!("node {} runs {build}", nodes[0]),
        count => format!("node {} and {} more run {build}", nodes[0], count - 1),
    };
    let all: Vec<String> = builds.iter().map(describe).collect();
    (all.len() > 1).then(|| Finding {
        why: format!("Any new features wait for the oldest build: {}.", all.join("; ")),
        next_step: "Finish the upgrade, or remove the old nodes. `troupe ctl cluster` lists each node's version."
            .to_owned(),
        ..Finding::new(Kind::MixedVersions, Warning, "The nodes run different versions".to_owned())
    })
}

fn failures(nodes: &[NodeFacts]) -> Option<Finding> {
    let (mut failed, mut all) = (0_u64, 0_u64);
    for pulse in nodes.iter().filter_map(|node| node.pulse.as_ref().ok()) {
        failed = failed.saturating_add(pulse.failures);
        all = all.saturating_add(pulse.reads.recent.plus(&pulse.writes.recent).total());
    }
    let percent = failed.saturating_mul(100).checked_div(all.max(failed))?;
    (percent >= 1).then(|| Finding {
        why: format!("In the last few seconds, {percent}% of the data requests failed through no fault of the client."),
        next_step: "Open a failed request to see how far it got, or run `troupe ctl slow`.".to_owned(),
        page: Some("traces".to_owned()),
        ..Finding::new(Kind::RequestsFailing, Critical, "Requests are failing".to_owned())
    })
}
