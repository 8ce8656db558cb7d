//! Checks that the clients of healthy nodes are served while one node stays sick.
//!
//! A *witness* at each healthy node writes, reads and commits a transaction in every Region in turn.
//! No other client uses its transactions' keys, so even a clean failure counts.
use super::api::Freshness;
use super::cluster::{Cluster, POLL};
use super::event::Event;
use super::load::{KEYS, Load, PROBER, PROBES, key_bytes};
use super::regions::region;
use super::sickness::Sickness;
use super::txn_api::{CallOutcome, TxnApi};
use futures::future::{join_all, try_join_all};
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use troupe_config::Config;
use troupe_tests::workload::{Op, Outcome};
use troupe_types::SYSTEM_REGION;

/// With default timers, clients are back to normal this long after a fault has begun.
const PROMISE: Duration = Duration::from_secs(15);
/// How long the healthy cluster is measured, before and after the fault.
const BASELINE: Duration = Duration::from_secs(2);
/// Nine in ten requests may take twice as long as in the healthy cluster, plus this.
const NOISE: Duration = Duration::from_millis(25);
/// An untimed check begins after this, when the leases from before the fault have run out.
const HEAD_START: Duration = Duration::from_millis(1_500);
/// An untimed check fails if the witnesses are not done by then.
const GENEROUS: Duration = Duration::from_secs(90);
/// Timeout for one request.
const TIMEOUT: Duration = Duration::from_secs(2);
const REQUESTS: [&str; 3] = ["a write", "a read", "a transaction"];

/// Makes PD's leader the victim of `event`, if the event asks for that.
pub async fn aim(load: &Load, event: &mut Event) {
    if event.aims_at_pd
        && let Some(pd) = region(&load.api.nodes, 0, SYSTEM_REGION.get()).await
        && let Some(place) = event.order.iter().position(|node| Some(*node) == pd.leader)
    {
        event.order.swap(0, place);
    }
}

/// Injects `sickness`, judges the witnesses, and heals it. Returns a note for the progress line.
///
/// # Errors
/// Fails if a witness makes no progress or, if `is_timed`, fails or is slow after the promised time.
pub async fn perform(
    cluster: &mut Cluster,
    load: &Load,
    (sickness, event): (Sickness, &Event),
    is_timed: bool,
) -> Result<String, String> {
    let (victim, txns) = (event.order[0], TxnApi::new(cluster.urls()));
    let nodes = &event.order[usize::from(sickness != Sickness::Partial)..];
    let witnesses = Witnesses { load, txns, nodes };
    let before = if is_timed { Some(witnesses.watch(BASELINE).await) } else { None };
    let onset = sickness.onset(cluster, victim);
    let judge = async {
        if !is_timed {
            sleep(HEAD_START).await;
            return witnesses.until_served().await.map(|()| None);
        }
        onset.await;
        sleep(promise()).await;
        Ok(Some(witnesses.watch(event.hold).await))
    };
    let during = tokio::select! {
        during = judge => during,
        never = sickness.inflict(cluster, event) => match never {},
    };
    sickness.heal(cluster, victim);
    let Some((before, during)) = before.zip(during?) else { return Ok(String::new()) };
    witnesses.until_served().await?;
    // The machine may have become busier meanwhile.
    during.compare(before.p90().max(witnesses.watch(BASELINE).await.p90()))
}

/// Returns the promised time, scaled to the timers of the run.
fn promise() -> Duration {
    let (usual, fast) = (Config::default(), Config::default().fast_clock());
    PROMISE.mul_f64(fast.raft.support.div_duration_f64(usual.raft.support))
}

/// What the witnesses saw during some time.
#[derive(Debug, Default)]
struct Seen {
    latencies: Vec<Duration>,
    failures: Vec<String>,
}

impl Seen {
    fn p90(&self) -> Duration {
        let mut sorted = self.latencies.clone();
        sorted.sort_unstable();
        sorted.get(sorted.len() * 9 / 10).copied().unwrap_or_default()
    }

    fn compare(&self, healthy: Duration) -> Result<String, String> {
        let (all, p90) = (self.latencies.len(), self.p90());
        let note = format!(
            "p90 of {all} requests {} ms, healthy {} ms",
            p90.as_millis(),
            healthy.as_millis()
        );
        let after = format!("{} s into the fault", promise().as_secs());
        match self.failures.first() {
            Some(first) => Err(format!(
                "{after}, {} requests failed, first {first}; {note}",
                self.failures.len()
            )),
            None if p90 > 2 * healthy + NOISE => Err(format!("{after}, clients are slow: {note}")),
            None => Ok(note),
        }
    }
}

struct Witnesses<'a> {
    load: &'a Load,
    txns: TxnApi,
    nodes: &'a [usize],
}

impl Witnesses<'_> {
    /// Sends request number `turn` of the witness at `node`.
    async fn ask(&self, node: usize, turn: u32) -> Result<(), String> {
        let (load, request, key) =
            (self.load, turn as usize % REQUESTS.len(), KEYS + turn / 3 % PROBES);
        let raw = async |op| {
            let client = PROBER + u32::try_from(node).unwrap();
            let outcome = load
                .ask(&load.current(), client, node, (key, op), Freshness::Leader, TIMEOUT)
                .await;
            matches!(outcome, Outcome::Done | Outcome::Read(_))
        };
        let is_served = match request {
            0 => raw(Op::Put(load.value())).await,
            1 => raw(Op::Get).await,
            _ => {
                // A failed attempt may leave a lock, which the next one should not meet.
                let hex = format!("{:02x}{:016x}", key_bytes(0, key)[0], load.value());
                let body = json!({ "then": [{ "put": { "key": { "hex": hex }, "value": "" } }] });
                let heard = self.txns.post(node, "/v1/txn", (&body, None), TIMEOUT).await;
                matches!(heard, CallOutcome::Answer(_))
            }
        };
        is_served
            .then_some(())
            .ok_or_else(|| format!("{} of key {key} through node {}", REQUESTS[request], node + 1))
    }

    /// Repeats each request of a round until it succeeds.
    async fn until_served(&self) -> Result<(), String> {
        let deadline = Instant::now() + GENEROUS;
        let one = async |node: usize, turn: u32| {
            while let Err(what) = self.ask(node, turn).await {
                if Instant::now() > deadline {
                    return Err(format!("{what} still fails after {} s", GENEROUS.as_secs()));
                }
                sleep(10 * POLL).await;
            }
            Ok(())
        };
        let round = self.nodes.iter().flat_map(|node| (0..3 * PROBES).map(|turn| (*node, turn)));
        try_join_all(round.map(|(node, turn)| one(node, turn))).await.map(drop)
    }

    /// Sends requests for `time`, and at least one round.
    async fn watch(&self, time: Duration) -> Seen {
        let end = Instant::now() + time;
        let witness = async |node: &usize| {
            let mut results = Vec::new();
            for turn in (0..).take_while(|turn| *turn < 3 * PROBES || Instant::now() < end) {
                let began = Instant::now();
                results.push((self.ask(*node, turn).await, began.elapsed()));
                sleep(POLL).await;
            }
            results
        };
        let mut seen = Seen::default();
        for (result, took) in join_all(self.nodes.iter().map(witness)).await.into_iter().flatten() {
            seen.latencies.push(took);
            seen.failures.extend(result.err());
        }
        seen
    }
}

#[cfg(test)]
mod tests;
