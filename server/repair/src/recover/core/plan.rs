//! Turns the survivors' reports into a plan. The same reports always give the same plan.
use super::ranges::{Loss, Part, Source, Span, spans};
use super::report::{NodeFiles, Position, Replica, Report, Transaction};
use crate::recover::RecoverError;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use troupe_storage::region_state::StoreIdent;
use troupe_types::pd::{NodeInfo, StoreState};
use troupe_types::raw_value::value_hash;
use troupe_types::{
    ClusterId, KeyRange, LogIndex, Merge, NodeId, Peer, PeerId, Region, RegionEpoch, RegionId,
    SYSTEM_REGION, StoreId, Term, Timestamp, codec,
};

/// The lost nodes may have used ids, terms and versions that no survivor has seen. This many are skipped.
const SKIPPED_IDS: u64 = 100_000_000;
const SKIPPED_MEMBERS: u64 = 100;
const SKIPPED_TERMS: u64 = 1000;
const SKIPPED_VERSIONS: u64 = 1000;
/// How far a lost node's clock may have been ahead.
const CLOCK_MARGIN_MS: u64 = 3000;
/// If the cluster's time leads the clocks by more than this, they cannot tell how long it ran on
/// without the survivors. [`BLIND_MARGIN_MS`] is then assumed.
const MAX_LEAD_MS: u64 = 60_000;
const BLIND_MARGIN_MS: u64 = 3_600_000;

/// Everything that the survivors must agree on.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Plan {
    /// The id of the recovered cluster, which also identifies the plan.
    pub cluster: ClusterId,
    pub former_clusters: BTreeSet<ClusterId>,
    /// Each with its [`Report::fingerprint`].
    pub survivors: Vec<(StoreIdent, u64)>,
    /// The members that did not report.
    pub lost: BTreeSet<StoreId>,
    /// Whether a survivor is halfway through an earlier plan.
    pub resumes: bool,
    /// The Regions that stay as they are.
    pub intact: BTreeSet<RegionId>,
    /// These replace all other Regions. In key order.
    pub parts: Vec<Part>,
    /// Where the system Region's log restarts. It keeps its id, so this lies beyond all its old logs.
    pub system_log: Position,
    /// No node or Store can have had a higher id.
    pub last_member: u64,
    pub next_id: u64,
    /// Where the timestamp oracle continues. PD moves on to the present once it has checked its clock.
    pub tso_ms: u64,
    /// Whether `tso_ms` includes an hour's margin, because it is ahead of the survivors' clocks.
    pub skips_time: bool,
    /// Set if garbage collection may have gone further than the surviving rows of PD say.
    pub safe_point: Option<Timestamp>,
    /// Transactions that may be rolled back although they had committed.
    pub in_doubt: Vec<Transaction>,
    /// What all survivors know together.
    pub files: NodeFiles,
}

impl Plan {
    /// Returns whether there is anything to recover from.
    #[must_use]
    pub fn is_needed(&self) -> bool {
        self.resumes || !self.lost.is_empty() || self.may_lose(&KeyRange::default())
    }

    /// Returns whether acknowledged writes in `range` may be lost.
    #[must_use]
    pub fn may_lose(&self, range: &KeyRange) -> bool {
        self.parts_in(range).any(|part| part.loss != Loss::Nothing)
    }

    /// Returns the parts that overlap `range`.
    pub fn parts_in<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = &'a Part> {
        let first = self.parts.partition_point(|part| part.region.range.end <= range.start);
        self.parts[first..].iter().take_while(|part| part.region.range.intersect(range).is_some())
    }

    /// Returns every Store that may have existed and is not a survivor.
    pub fn fenced(&self) -> impl Iterator<Item = StoreId> {
        let all = (1..=self.last_member).map(StoreId);
        all.filter(|store| self.survivors.iter().all(|(ident, _)| ident.store != *store))
    }

    /// Returns whether any Store of `node` survives.
    #[must_use]
    pub fn keeps(&self, node: NodeId) -> bool {
        self.survivors.iter().any(|(ident, _)| ident.node == node)
    }
}

/// Plans a cluster of exactly the Stores in `reports`.
///
/// # Errors
/// Fails unless they are distinct members of one cluster.
pub fn plan(mut reports: Vec<Report>) -> Result<Plan, RecoverError> {
    reports.sort_by_key(|report| report.ident.store);
    let reports = &reports[..];
    let (files, removed) = (merge_files(reports), removed_stores(reports));
    check_survivors(reports, &removed)?;
    let peers = replicas(reports).flat_map(|it| &it.region.peers);
    let mut members: BTreeSet<StoreId> = peers.map(|peer| peer.store).collect();
    members.extend(files.nodes.iter().flat_map(|(_, stores)| stores));
    members.extend(reports.iter().map(|report| report.ident.store));
    let is_lost = |store: &StoreId| {
        !removed.contains(store) && reports.iter().all(|it| it.ident.store != *store)
    };
    let newest = highest(replicas(reports).map(|it| it.newest));
    let pd_ms = highest(reports.iter().map(|report| report.pd.tso_ms));
    let mut plan = Plan {
        // JSON numbers hold 53 bits.
        cluster: ClusterId((value_hash(&codec::encode(&reports)) >> 12).max(1)),
        former_clusters: reports.iter().flat_map(lineage).collect(),
        survivors: reports.iter().map(|it| (it.ident.clone(), it.fingerprint)).collect(),
        lost: members.iter().copied().filter(is_lost).collect(),
        resumes: reports.iter().any(|report| report.is_interrupted),
        intact: BTreeSet::new(),
        parts: Vec::new(),
        system_log: system_log(reports),
        // Every node has a Store, so no node's id is higher.
        last_member: highest(members.union(&removed).map(|store| store.get())),
        next_id: highest_id(reports).next_multiple_of(1000) + SKIPPED_IDS,
        tso_ms: pd_ms.max(newest.physical_ms()) + CLOCK_MARGIN_MS,
        skips_time: false,
        safe_point: None,
        in_doubt: Vec::new(),
        files,
    };
    let spans = spans(reports);
    add_regions(&mut plan, &spans, reports);
    if plan.may_lose(&KeyRange::system()) {
        let now = highest(reports.iter().map(|report| report.collected_at.get()));
        plan.skips_time = plan.tso_ms > now + MAX_LEAD_MS;
        plan.tso_ms += if plan.skips_time { BLIND_MARGIN_MS } else { 0 };
        plan.last_member += SKIPPED_MEMBERS;
        plan.safe_point = (newest.physical_ms() > pd_ms).then_some(newest);
    }
    plan.in_doubt = in_doubt(&plan, &spans);
    Ok(plan)
}

fn replicas(reports: &[Report]) -> impl Iterator<Item = &Replica> {
    reports.iter().flat_map(|report| &report.replicas)
}

fn highest<T: Ord + Default>(values: impl Iterator<Item = T>) -> T {
    values.max().unwrap_or_default()
}

fn lineage(report: &Report) -> BTreeSet<ClusterId> {
    report.former_clusters.iter().copied().chain([report.ident.cluster]).collect()
}

fn removed_stores(reports: &[Report]) -> BTreeSet<StoreId> {
    let stores = reports.iter().flat_map(|report| &report.pd.stores);
    let removed = stores.filter(|store| store.state == StoreState::Removed).map(|store| store.id);
    removed.chain(reports.iter().flat_map(|report| report.fenced.iter().copied())).collect()
}

/// The cluster ids may differ if only some survivors have applied an earlier plan.
fn check_survivors(reports: &[Report], removed: &BTreeSet<StoreId>) -> Result<(), RecoverError> {
    let latest = reports.iter().max_by_key(|report| report.former_clusters.len());
    let (latest, mut seen) = (latest.ok_or(RecoverError::NoStores)?, BTreeSet::new());
    for report in reports {
        let store = report.ident.store;
        if lineage(report).is_disjoint(&lineage(latest)) {
            return Err(RecoverError::Unrelated(store, latest.ident.store));
        } else if !seen.insert(store) {
            return Err(RecoverError::Duplicate(store));
        } else if removed.contains(&store) {
            return Err(RecoverError::Removed(store));
        }
    }
    Ok(())
}

fn merge_files(reports: &[Report]) -> NodeFiles {
    let mut nodes: BTreeMap<NodeId, NodeInfo> = BTreeMap::new();
    let mut stores: BTreeMap<NodeId, BTreeSet<StoreId>> = BTreeMap::new();
    let mut files = NodeFiles::default();
    for report in reports {
        nodes.extend(report.pd.nodes.iter().map(|node| (node.id, node.clone())));
        for store in &report.pd.stores {
            stores.entry(store.node).or_default().insert(store.id);
        }
        files.settings.extend(report.files.settings.clone());
        files.revoked_keys.extend(report.files.revoked_keys.clone());
    }
    for (node, own) in reports.iter().flat_map(|report| &report.files.nodes) {
        nodes.insert(node.id, node.clone());
        stores.entry(node.id).or_default().extend(own);
    }
    for (id, node) in nodes {
        files.nodes.push((node, stores.remove(&id).into_iter().flatten().collect()));
    }
    files
}

fn highest_id(reports: &[Report]) -> u64 {
    let regions = replicas(reports).map(|it| it.region.id.get());
    let peers = replicas(reports).flat_map(|it| &it.region.peers).map(|peer| peer.id.get());
    highest(regions.chain(peers).chain(reports.iter().map(|report| report.pd.ids)))
}

fn system_log(reports: &[Report]) -> Position {
    let applied = replicas(reports).filter(|it| it.region.id == SYSTEM_REGION).map(|it| it.applied);
    let (terms, indexes): (Vec<Term>, Vec<LogIndex>) =
        applied.chain(reports.iter().map(|report| report.system_log)).unzip();
    (Term(highest(terms.into_iter()).get() + SKIPPED_TERMS), highest(indexes.into_iter()).next())
}

fn add_regions(plan: &mut Plan, spans: &[Span<'_>], reports: &[Report]) {
    // Replicas in different clusters do not form a majority.
    let is_one_cluster = reports.iter().all(|it| it.ident.cluster == reports[0].ident.cluster);
    let epoch = RegionEpoch {
        conf_ver: highest(replicas(reports).map(|it| it.region.epoch.conf_ver)) + SKIPPED_VERSIONS,
        version: highest(replicas(reports).map(|it| it.region.epoch.version)) + SKIPPED_VERSIONS,
    };
    for (span, spare) in spans.iter().zip(reports.iter().cycle()) {
        // PD's rows change, so its Region is always rebuilt.
        let is_system = span.range == KeyRange::system();
        if let Some(region) = span.intact().filter(|_| is_one_cluster && !is_system) {
            plan.intact.insert(region);
            continue;
        }
        let stores = if span.winner.is_some() { span.stores() } else { vec![spare.ident.store] };
        let id = if is_system { SYSTEM_REGION } else { RegionId(plan.next_id) };
        let peers = stores.iter().zip(plan.next_id + 1..);
        let peers = peers.map(|(store, id)| Peer::voter(PeerId(id), *store)).collect();
        plan.next_id += 1 + stores.len() as u64;
        // Without its fence, a flashback would skip this range and still report success.
        let fence = span.winner.and_then(|(_, it)| it.region.merge.fence());
        let merge = fence.map_or(Merge::None, Merge::Fenced);
        plan.parts.push(Part {
            region: Region { id, range: span.range.clone(), epoch, peers, merge },
            source: span.winner.map(|(_, it)| Source {
                region: it.region.id,
                applied: it.applied,
                newest: it.newest,
            }),
            loss: match span.loss() {
                Loss::Nothing if !is_one_cluster => Loss::LatestWrites,
                loss => loss,
            },
        });
    }
}

/// A transaction is rolled back if its primary has no commit record, or if an async commit lacks a lock.
fn in_doubt(plan: &Plan, spans: &[Span<'_>]) -> Vec<Transaction> {
    let winners = spans.iter().filter_map(|span| span.winner);
    let winners: BTreeMap<_, _> =
        winners.map(|(ident, it)| ((ident.store, it.region.id), it)).collect();
    let mut all: BTreeMap<Timestamp, Transaction> = BTreeMap::new();
    for share in winners.values().flat_map(|it| &it.transactions) {
        let add = |sum: &mut Transaction| {
            sum.is_primary_committed |= share.is_primary_committed;
            sum.locked_keys += share.locked_keys;
            sum.committed_keys += share.committed_keys;
        };
        all.entry(share.start_ts).and_modify(add).or_insert_with(|| share.clone());
    }
    let may_lack_locks = plan.may_lose(&KeyRange::txn_space());
    let is_in_doubt = |it: &Transaction| {
        let is_exposed =
            (it.is_async && may_lack_locks) || plan.may_lose(&KeyRange::single(&it.primary));
        it.locked_keys > 0 && !it.is_primary_committed && is_exposed
    };
    all.into_values().filter(is_in_doubt).collect()
}
