//! Bodies that describe homes, regions, and what the loss of some nodes would do.
use crate::bytes::{BytesIn, BytesOut, Enc};
use crate::ranges::{key_out, keyspace_out};
use serde::{Deserialize, Serialize};
use troupe_types::pd::homes::{GeoView, Harm, HomeStatus, Loss, Owner, Site, Survive};
use utoipa::ToSchema;

/// Where the keys with a prefix belong, in both `kv` and `raw`.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct HomeBody {
    /// An empty prefix stands for the whole keyspace.
    pub prefix: BytesIn,
    /// Values of the label `region`. The leaders go to the first.
    #[serde(rename = "in")]
    pub regions: Vec<String>,
    /// `zone` keeps all replicas in those regions. `region` spreads them over three. Default: `zone` for a new
    /// home, and otherwise unchanged.
    #[schema(pattern = "^(zone|region)$")]
    pub survive: Option<String>,
    /// Never store the data outside of those regions, even if a repair has to wait. Default: false for a new
    /// home, and otherwise unchanged.
    pub strict: Option<bool>,
    /// `global` takes every timestamp from the Placement Driver. With `local`, requests within the home need no
    /// other region, but their versions may be lower than those of earlier writes to other keys. Default: `global`
    /// for a new home, and otherwise unchanged.
    #[schema(pattern = "^(global|local)$")]
    pub timestamps: Option<String>,
}

/// A home.
#[derive(Debug, Serialize, ToSchema)]
pub struct HomeOut {
    /// Its rules are called `default/home-ID`.
    pub id: u64,
    /// Id of the keyspace; absent for keyspace 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<u32>,
    pub prefix: BytesOut,
    #[serde(rename = "in")]
    pub regions: Vec<String>,
    /// `zone` or `region`.
    pub survive: &'static str,
    pub strict: bool,
    /// `global` or `local`.
    pub timestamps: &'static str,
    /// `in_place` while its replicas, leaders and records are where they belong. Otherwise `moving`,
    /// also while the Placement Driver has not heard from some Regions.
    pub state: &'static str,
    /// Number of its Regions that do not meet their rule.
    pub misplaced: u64,
    /// For a strict home, the number of its Regions with a replica outside of it.
    pub outside: u64,
}

impl HomeOut {
    /// Describes a home, with its prefix in the encoding `enc`.
    #[must_use]
    pub fn new(status: HomeStatus, enc: Enc) -> Self {
        let state = if status.is_in_place() { "in_place" } else { "moving" };
        let HomeStatus { home, misplaced, outside, .. } = status;
        Self {
            id: home.area.0,
            keyspace: keyspace_out(&home.prefix),
            prefix: key_out(&home.prefix, enc),
            regions: home.goal.regions,
            survive: if home.goal.survive == Survive::Zone { "zone" } else { "region" },
            strict: home.goal.is_strict,
            timestamps: if home.goal.has_local_timestamps { "local" } else { "global" },
            state,
            misplaced,
            outside,
        }
    }
}

/// All homes.
#[derive(Debug, Serialize, ToSchema)]
pub struct HomesOut {
    /// By keyspace and prefix.
    pub items: Vec<HomeOut>,
}

/// The nodes with one value of the label `region`.
#[derive(Debug, Serialize, ToSchema)]
pub struct SiteOut {
    pub name: String,
    pub nodes: Vec<u64>,
    /// The nodes that have stopped reporting.
    pub silent: Vec<u64>,
    pub replicas: u64,
    pub leaders: u64,
    /// Whether the Placement Driver's leader is here.
    pub leads_pd: bool,
}

impl From<Site> for SiteOut {
    fn from(Site { name, nodes, silent, replicas, leaders, leads_pd }: Site) -> Self {
        let [nodes, silent] = [nodes, silent].map(|ids| ids.iter().map(|it| it.get()).collect());
        Self { name, nodes, silent, replicas, leaders, leads_pd }
    }
}

/// The distance between two regions.
#[derive(Debug, Serialize, ToSchema)]
pub struct SiteLinkOut {
    pub from: String,
    pub to: String,
    /// Without load, as it was last measured.
    pub round_trip_ms: u32,
}

/// The cluster's regions.
#[derive(Debug, Serialize, ToSchema)]
pub struct GeoOut {
    /// By name. Nodes without the label are left out.
    pub sites: Vec<SiteOut>,
    /// Each measured pair once. Empty while all nodes are within 10 ms of each other.
    pub links: Vec<SiteLinkOut>,
}

impl From<GeoView> for GeoOut {
    fn from(GeoView { sites, links, .. }: GeoView) -> Self {
        let link = |(from, to, round_trip_ms)| SiteLinkOut { from, to, round_trip_ms };
        Self {
            sites: sites.into_iter().map(SiteOut::from).collect(),
            links: links.into_iter().map(link).collect(),
        }
    }
}

/// What a loss would do to the Regions of one home or rule.
#[derive(Debug, Serialize, ToSchema)]
pub struct HarmOut {
    /// `placement_driver`, `home` or `rule`.
    pub kind: &'static str,
    /// The home's prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<BytesOut>,
    /// The home's keyspace; absent for keyspace 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<u32>,
    /// The rule's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule: Option<String>,
    /// Number of Regions that would lose a replica. The other numbers count some of these. A range
    /// that has not reported to the Placement Driver counts as one that is stopped and at risk.
    pub regions: u64,
    /// They would go on after electing a new leader.
    pub paused: u64,
    /// They would have no majority, and serve nothing but stale reads until the nodes return.
    pub stopped: u64,
    /// If the nodes never return, these may lose their latest acknowledged writes.
    pub at_risk: u64,
    /// If the nodes never return, these have no replica left.
    pub lost: u64,
}

/// What the loss of some nodes would do.
#[derive(Debug, Serialize, ToSchema)]
pub struct WhatIfLossOut {
    /// The Stores that would be gone.
    pub stores: Vec<u64>,
    /// Whether everything would go on, after a pause of some seconds.
    pub survives: bool,
    /// Whether the Placement Driver would stop, and with it all transactions.
    pub stops_transactions: bool,
    /// Whether acknowledged writes could be lost if the nodes never return.
    pub may_lose_data: bool,
    pub items: Vec<HarmOut>,
}

impl WhatIfLossOut {
    /// Describes `loss`, with prefixes in the encoding `enc`.
    #[must_use]
    pub fn new(Loss { stores, harm, .. }: Loss, enc: Enc) -> Self {
        let item = |(owner, Harm { regions, paused, stopped, at_risk, lost })| {
            let (kind, prefix, rule) = match owner {
                Owner::PlacementDriver => ("placement_driver", None, None),
                Owner::Home(prefix) => ("home", Some(prefix), None),
                Owner::Rule(name) => ("rule", None, Some(name.to_string())),
            };
            let keyspace = prefix.as_ref().and_then(|it| keyspace_out(it));
            let prefix = prefix.map(|it| key_out(&it, enc));
            HarmOut { kind, prefix, keyspace, rule, regions, paused, stopped, at_risk, lost }
        };
        Self {
            stores: stores.iter().map(|it| it.get()).collect(),
            survives: harm.values().all(|it| it.stopped == 0),
            stops_transactions: harm.get(&Owner::PlacementDriver).is_some_and(|it| it.stopped > 0),
            may_lose_data: harm.values().any(|it| it.at_risk > 0),
            items: harm.into_iter().map(item).collect(),
        }
    }
}
