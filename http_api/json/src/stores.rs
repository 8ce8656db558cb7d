//! Bodies that describe and change Stores.
use crate::convert::Convert;
use crate::error::Problem;
use crate::ranges::RangeOut;
use crate::reply::Hex64;
use crate::txn::locks::LockOut;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use troupe_types::UnixMillis;
use troupe_types::pd::schedule::{DEFAULT_WEIGHT, MAX_WEIGHT, StoreScore};
use troupe_types::pd::{StoreState, StoreStats, StoreView};
use utoipa::ToSchema;

/// A Store.
#[derive(Debug, Serialize, ToSchema)]
pub struct StoreOut {
    pub id: u64,
    /// Id of its node.
    pub node: u64,
    /// `up`, `disconnected` (it has not reported recently), `down` (it has been silent for so long that
    /// its replicas are replaced), `leaving` (it is being drained) or `removed`.
    pub state: &'static str,
    /// Whether it has reported recently.
    pub alive: bool,
    /// Milliseconds since its last report; null if it has not yet reported to the Placement Driver's current
    /// leader.
    pub silent_ms: Option<u64>,
    /// Labels of its node.
    pub labels: BTreeMap<String, String>,
    /// Size of its file system in bytes. This and the other statistics are null until the Store has
    /// reported to the Placement Driver's current leader.
    pub capacity_bytes: Option<u64>,
    /// Free space on its file system in bytes.
    pub available_bytes: Option<u64>,
    /// Number of replicas.
    pub regions: Option<u64>,
    /// Number of replicas that lead their Regions.
    pub leaders: Option<u64>,
    /// Number of replicas that are quarantined or halted.
    pub halted: Option<u64>,
    /// Number of writes applied since the Store started.
    pub writes: Option<u64>,
    /// Number of reads served since the Store started.
    pub reads: Option<u64>,
    /// Its weights and scores; null if the Placement Driver did not send them.
    pub schedule: Option<ScheduleOut>,
}

impl StoreOut {
    /// Converts `view`. The Store counts as alive if it has reported within `silence_ms`.
    #[must_use]
    pub fn new(view: &StoreView, score: Option<&StoreScore>, silence_ms: u64) -> Self {
        let StoreView { info, stats, silent_ms } = view;
        // All zero: the Store has not reported yet.
        let stats = (*stats != StoreStats::default()).then_some(stats);
        let alive = silent_ms.is_some_and(|ms| ms <= silence_ms);
        let state = match info.state {
            StoreState::Up if alive => "up",
            StoreState::Up if score.is_some_and(|it| it.is_down) => "down",
            StoreState::Up => "disconnected",
            StoreState::Leaving => "leaving",
            StoreState::Removed => "removed",
        };
        Self {
            id: info.id.get(),
            node: info.node.get(),
            state,
            alive,
            silent_ms: *silent_ms,
            labels: info.labels.iter().cloned().collect(),
            capacity_bytes: stats.map(|stats| stats.capacity_bytes),
            available_bytes: stats.map(|stats| stats.available_bytes),
            regions: stats.map(|stats| stats.regions),
            leaders: stats.map(|stats| stats.leaders),
            halted: stats.map(|stats| stats.halted),
            writes: stats.map(|stats| stats.writes_total),
            reads: stats.map(|stats| stats.reads_total),
            schedule: score.map(ScheduleOut::from),
        }
    }
}

/// All Stores.
#[derive(Debug, Serialize, ToSchema)]
pub struct StoresOut {
    /// Stores, ordered by id.
    pub items: Vec<StoreOut>,
}

/// A Store that was changed.
#[derive(Debug, Serialize, ToSchema)]
pub struct StoreChanged {
    pub id: u64,
    /// Its new state, if that was changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<&'static str>,
}

/// A change to a Store: its state, its labels, or any of the other fields.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StorePatch {
    /// `leaving` moves all replicas off the Store; `up` lets it accept replicas again.
    #[schema(pattern = "^(up|leaving)$")]
    pub state: Option<String>,
    /// A Store with weight 2 gets twice as much data as one with the default weight of 1.
    #[schema(minimum = 0.01, maximum = 100)]
    pub region_weight: Option<f64>,
    /// The same for leaders. With weight 0, all its leaders move away.
    #[schema(minimum = 0, maximum = 100)]
    pub leader_weight: Option<f64>,
    /// Maximum number of new replicas that it receives at a time, and also that it sends. 0 selects
    /// `schedule.snapshots-per-store`.
    #[schema(maximum = 64)]
    pub snapshot_limit: Option<u32>,
    /// Labels to set on its node, such as `{"zone":"b"}`. Null removes one, and the others stay.
    pub labels: Option<BTreeMap<String, Option<String>>>,
}

/// Converts the weight in field `name` to hundredths.
///
/// # Errors
/// `BAD_PARAMETER`.
pub fn weight_in(name: &str, weight: f64, may_be_zero: bool) -> Result<u32, Problem> {
    let hundredths = (weight * f64::from(DEFAULT_WEIGHT)).round();
    let found = (0..=MAX_WEIGHT).find(|it| f64::from(*it) >= hundredths);
    found.filter(|it| *it > 0 || (may_be_zero && weight == 0.0)).ok_or_else(|| {
        let or_zero = if may_be_zero { "0, or " } else { "" };
        Problem::bad_parameter(name, format!("`{name}` must be {or_zero}between 0.01 and 100"))
    })
}

fn weight_out(hundredths: u32) -> f64 {
    f64::from(hundredths) / f64::from(DEFAULT_WEIGHT)
}

/// How a Store looks to the schedulers.
#[derive(Debug, Serialize, ToSchema)]
pub struct ScheduleOut {
    /// Its share of the data, compared with other Stores.
    pub region_weight: f64,
    /// Its share of the leaders.
    pub leader_weight: f64,
    /// Its own limit on snapshots; null if `schedule.snapshots-per-store` applies.
    pub snapshot_limit: Option<u32>,
    /// Estimated size of its replicas.
    pub bytes: u64,
    /// What `balance-regions` evens out: roughly MiB divided by weight. It rises steeply as space runs low.
    pub region_score: u64,
    /// What `balance-leaders` evens out: leaders divided by weight.
    pub leader_score: u64,
    /// Requests per second to the hot Regions that it leads.
    pub leader_load: u64,
    /// Writes per second to the hot Regions that it has a replica of.
    pub write_load: u64,
    /// 100 while it is sick, and 0 otherwise. `/v1/problems` gives the cause.
    pub slow_score: u8,
    /// Any of `slow` (it is sick or has just been, so its leaders move away), `low_space` (it gets no replicas for balance), `full` (it
    /// rejects new values), `stalled` (it cannot write) and `stopping`.
    pub troubles: Vec<&'static str>,
}

impl From<&StoreScore> for ScheduleOut {
    fn from(score: &StoreScore) -> Self {
        let StoreScore { tuning, health, .. } = score;
        let troubles = [
            ("slow", score.is_slow),
            ("low_space", score.is_low_on_space),
            ("full", health.is_full),
            ("stalled", health.is_stalled),
            ("stopping", health.is_stopping),
        ];
        Self {
            region_weight: weight_out(tuning.region_weight),
            leader_weight: weight_out(tuning.leader_weight),
            snapshot_limit: (tuning.snapshots > 0).then_some(tuning.snapshots),
            bytes: score.bytes,
            region_score: score.region_score,
            leader_score: score.leader_score / 100,
            leader_load: score.leader_load,
            write_load: score.write_load,
            slow_score: health.slow_score,
            troubles: troubles
                .into_iter()
                .filter_map(|(name, holds)| holds.then_some(name))
                .collect(),
        }
    }
}

/// What is lost if the Stores that are down never return.
#[derive(Debug, Serialize, ToSchema)]
pub struct LossOut {
    /// Identifies these Stores and ranges in the request that gives them up.
    #[schema(value_type = String)]
    pub plan: Hex64,
    /// Ids of the Stores that are down.
    pub stores: Vec<u64>,
    /// The ranges that no other Store has a replica of, in key order.
    pub ranges: Vec<LostRangeOut>,
    /// One surviving lock of each transaction whose outcome depends on those ranges; at most 100. Such a
    /// transaction's remaining locks may be rolled back although it had committed.
    pub in_doubt: Vec<LockOut>,
}

/// A range without a replica.
#[derive(Debug, Serialize, ToSchema)]
pub struct LostRangeOut {
    pub range: RangeOut,
    /// Whether it goes on beyond the keyspace in which it starts, where `range` cannot show its end.
    pub spans_keyspaces: bool,
    /// Estimated size of its data; null if the Placement Driver's current leader does not know it.
    pub approximate_bytes: Option<u64>,
}

impl LossOut {
    /// Converts `loss`, computing the age of its locks at `now`.
    #[must_use]
    pub fn new<Loss, Via>(loss: Loss, now: UnixMillis) -> Self
    where
        Self: Convert<(Loss, UnixMillis), Via>,
    {
        Self::convert((loss, now))
    }
}
