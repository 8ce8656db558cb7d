//! Checks that requests succeed at their normal latency, and that leaders come to rest.
use super::order::Claim;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use troupe_types::{NodeId, RegionId, StoreId, Term};

/// One timed request.
#[derive(Clone, Debug)]
pub struct Sample {
    pub kind: &'static str,
    pub node: NodeId,
    pub began_ms: u64,
    pub ended_ms: u64,
    pub error: Option<String>,
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, node, began_ms, ended_ms, error } = self;
        write!(f, "{kind} through node {node} at {began_ms} ms took {} ms", ended_ms - began_ms)?;
        error.iter().try_for_each(|error| write!(f, " and failed: {error}"))
    }
}

/// Added to the bound of a single request, which may have to wake its Region and look up a route.
const SLACK_MS: u64 = 50;
/// Added to the bound of a percentile. It is one more round trip, as through a relay.
const TYPICAL_SLACK_MS: u64 = 10;
/// The normal time of one step of a request: a round trip, or a disk job.
const STEP_MS: u64 = 4;
/// A percentile of fewer requests says too little.
const ENOUGH: usize = 15;
/// Number of requests that a verdict lists.
const LISTED: usize = 25;

/// Returns the requests that began at `from_ms` or later and failed.
#[must_use]
pub fn failures(samples: &[Sample], from_ms: u64) -> Vec<String> {
    listed(samples.iter().filter(|it| has_failed(it, from_ms)).map(ToString::to_string).collect())
}

fn has_failed(sample: &Sample, from_ms: u64) -> bool {
    sample.began_ms >= from_ms && sample.error.is_some()
}

fn listed(mut lines: Vec<String>) -> Vec<String> {
    let more = lines.len().saturating_sub(LISTED);
    lines.truncate(LISTED);
    lines.extend((more > 0).then(|| format!("and {more} more")));
    lines
}

/// Compares `samples` from `from_ms` on with the `normal` ones of their kind. None may fail or take
/// three times as long as the slowest normal one, and the 90th percentile may at most double.
///
/// A request that began earlier may fail, because it may have reached a node as that fell sick. But it
/// must end in time, as if it had begun at `from_ms`. Each step of a request may take `tolerated_ms` longer.
#[must_use]
pub fn check(
    normal: &[Sample],
    samples: &[Sample],
    from_ms: u64,
    tolerated_ms: u64,
) -> Vec<String> {
    let mut wrong = failures(normal, 0);
    let kinds: BTreeSet<&str> = samples.iter().map(|sample| sample.kind).collect();
    let mut bounds = BTreeMap::new();
    for kind in kinds {
        let (before, after) = (latencies(normal, kind, 0), latencies(samples, kind, from_ms));
        let Some(worst) = before.last() else {
            wrong.push(format!("the normal latency of a {kind} is unknown"));
            continue;
        };
        let p90 = |sorted: &[u64]| sorted[(sorted.len() - 1) * 9 / 10];
        let excused = tolerated_ms * p90(&before).div_ceil(STEP_MS);
        bounds.insert(kind, 3 * worst + SLACK_MS + excused);
        if after.len() >= ENOUGH && p90(&after) > 2 * p90(&before) + TYPICAL_SLACK_MS + excused {
            wrong.push(format!("p90 of {kind} grew from {} to {} ms", p90(&before), p90(&after)));
        }
    }
    let complaint = |sample: &Sample| {
        let bound = *bounds.get(sample.kind)?;
        let is_late = sample.ended_ms > sample.began_ms.max(from_ms) + bound;
        (is_late || has_failed(sample, from_ms)).then(|| format!("{sample} (bound: {bound} ms)"))
    };
    wrong.extend(listed(samples.iter().filter_map(complaint).collect()));
    wrong
}

fn latencies(samples: &[Sample], kind: &str, from_ms: u64) -> Vec<u64> {
    let wanted = samples.iter().filter(|it| it.kind == kind && it.began_ms >= from_ms);
    let mut sorted: Vec<u64> = wanted.map(|it| it.ended_ms - it.began_ms).collect();
    sorted.sort_unstable();
    sorted
}

/// Each Region's leaders, with the times at which they were first seen.
#[derive(Debug, Default)]
pub struct Elections(BTreeMap<RegionId, Vec<(u64, Term, StoreId)>>);

impl Elections {
    /// Notes the leaders among the simultaneous claims of all replicas.
    pub fn look(&mut self, now_ms: u64, claims: &[Claim]) {
        for claim in claims.iter().filter(|claim| claim.leads) {
            let known = self.0.entry(claim.region).or_default();
            if known.last().is_none_or(|(_, term, _)| *term < claim.term) {
                known.push((now_ms, claim.term, claim.store));
            }
        }
    }

    /// Describes the Regions that changed their leader more than `allowed` times after `from_ms`.
    #[must_use]
    pub fn more_than(&self, allowed: usize, from_ms: u64) -> Vec<String> {
        let complaint = |(region, leaders): (&RegionId, &Vec<(u64, Term, StoreId)>)| {
            let count = leaders.iter().skip(1).filter(|(at_ms, ..)| *at_ms > from_ms).count();
            (count > allowed).then(|| format!("region {region} changed its leader {count} times"))
        };
        self.0.iter().filter_map(complaint).collect()
    }
}

impl fmt::Display for Elections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (region, leaders) in &self.0 {
            let each = leaders.iter().map(|(at_ms, _, store)| format!("{store} at {at_ms} ms"));
            writeln!(f, "  region {region}: store {}", each.collect::<Vec<_>>().join(", "))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
