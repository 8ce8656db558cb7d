//! Finds what is wrong with Stores, and asks `majorities` about the rest that PD knows.
use super::Severity::{Critical, Warning};
use super::majorities::{no_majority, pd_down};
use super::{Facts, Finding, Kind, Survey, duration, plural};
use std::collections::BTreeMap;
use troupe_actors::runtime::observe::pulse::Timing;
use troupe_types::StoreId;
use troupe_types::pd::StoreView;
use troupe_types::pd::schedule::StoreScore;

/// A disk is slow if its median sync takes at least this long, and several times what is normal.
const SLOW_SYNC_US: u64 = 10_000;
const SLOW_FACTOR: u64 = 4;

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
    let disks = Disks::of(facts);
    for store in &cluster.stores {
        let score = scores.get(&store.info.id).copied();
        let found = match down(facts, store, score) {
            Some(down) => vec![down],
            None => [space(store, score), speed(store, score, &disks), halted(store)]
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

fn speed(store: &StoreView, score: Option<&StoreScore>, disks: &Disks<'_>) -> Option<Finding> {
    let (id, node) = (store.info.id, store.info.node);
    if score.is_some_and(|it| it.health.is_stalled) {
        return Some(Finding {
            why: "Its Raft log makes no progress. Other Stores take over the Regions that have a majority without it."
                .to_owned(),
            next_step: format!("Check the disk of node {node}."),
            page: Some(format!("logs?node={node}")),
            ..Finding::new(Kind::DiskStalled, Critical, format!("Store {id} cannot write"))
        });
    }
    let is_evicted = score.is_some_and(|it| it.is_slow);
    let ms = |us: u64| format!("{}.{} ms", us / 1000, us / 100 % 10);
    let evidence = match disks.slow(id) {
        Some((now, normal)) => format!("A sync takes {}, where {} is normal.", ms(now), ms(normal)),
        None if is_evicted => "Its recent syncs were slow.".to_owned(),
        None => return None,
    };
    let effect = match store.stats.leaders {
        _ if is_evicted => {
            "Its leaders are moved wherever a healthy Store can take them.".to_owned()
        }
        0 => {
            "It leads no Region, so writes wait for it only if their majority needs it.".to_owned()
        }
        leaders => format!("It leads {}, whose writes wait for it.", plural(leaders, "Region")),
    };
    Some(Finding {
        why: format!("{evidence} {effect}"),
        next_step: format!(
            "Check what else uses the disk of node {node}, or run `troupe ctl store set {id} --leader-weight 0`."
        ),
        page: Some("actors".to_owned()),
        ..Finding::new(Kind::SlowDisk, Warning, format!("Store {id} is waiting for its disk"))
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

/// The times of all Stores' syncs.
struct Disks<'a> {
    syncs: BTreeMap<StoreId, &'a Timing>,
    /// The recent medians, in ascending order.
    medians_us: Vec<u64>,
}

impl<'a> Disks<'a> {
    fn of(facts: &'a Facts) -> Self {
        let pulses = facts.nodes.iter().filter_map(|node| node.pulse.as_ref().ok());
        let by_id = |(name, timing): &'a (String, Timing)| {
            Some((StoreId(name.strip_prefix("store-")?.parse().ok()?), timing))
        };
        let syncs: BTreeMap<_, _> = pulses.flat_map(|it| &it.syncs).filter_map(by_id).collect();
        let mut medians_us: Vec<u64> =
            syncs.values().filter_map(|it| it.recent.percentile_us(50)).collect();
        medians_us.sort_unstable();
        Self { syncs, medians_us }
    }

    /// Returns how long a slow disk's syncs take, and how long they should: as in its own past, unless a
    /// typical disk does better.
    fn slow(&self, store: StoreId) -> Option<(u64, u64)> {
        let syncs = self.syncs.get(&store)?;
        let now = syncs.recent.percentile_us(50)?;
        let typical = *self.medians_us.get(self.medians_us.len().saturating_sub(1) / 2)?;
        let normal = syncs.earlier.percentile_us(50).map_or(typical, |usual| usual.min(typical));
        (now >= SLOW_SYNC_US.max(SLOW_FACTOR * normal)).then_some((now, normal))
    }
}
