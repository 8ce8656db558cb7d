//! Compares this node's clock with those of the voters, and logs what is wrong.
//!
//! Every node does this, leader or not, so it knows the time before it is elected. The voters are the
//! first nodes of the directory, which include those that run PD.
use crate::actor::PdParts;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::collections::BTreeSet;
use std::time::Duration;
use troupe_actors::runtime::cluster_clock::core::{READING_LIFE, Voters};
use troupe_actors::runtime::cluster_clock::{ADVICE, ClockStatus, MAX_OFFSET_MS};
use troupe_types::pd::clock::ClockTrust;
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::version::Feature;
use troupe_types::{Moment, NodeId};

const MAX_VOTERS: usize = 7;
const INTERVAL: Duration = Duration::from_secs(1);
/// Requests may be waiting for the first check.
const FIRST_INTERVAL: Duration = Duration::from_millis(100);
/// While all clocks agree, they are compared this often within `pd.store-silent-after`, but no more than
/// once per [`INTERVAL`]. Otherwise no round is skipped, because a correction needs fresh readings.
const ROUNDS_PER_SILENCE: u32 = 30;
const MAX_PAUSE: Duration = Duration::from_secs(30);
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// The requests in flight, and what has been logged.
#[derive(Default)]
pub(crate) struct ClockChecks {
    asked: BTreeSet<NodeId>,
    /// Number of rounds skipped since the last requests.
    skipped: u64,
    /// Set while this node's wall clock is wrong.
    warned_at: Option<Moment>,
    shift_ms: u64,
}

impl ClockChecks {
    /// Returns the pause between two rounds of requests.
    pub(crate) fn interval(parts: &PdParts) -> Duration {
        if parts.env.is_clock_checked() { INTERVAL } else { FIRST_INTERVAL }
    }

    /// Returns whether this round can do without requests.
    pub(crate) fn skips_round(&mut self, parts: &PdParts) -> bool {
        let skips = self.skipped < max_skipped(parts.options.silent_after)
            && parts.env.clock.cluster().is_some_and(|it| all_agree(&it.status(), &voters(parts)));
        self.skipped = if skips { self.skipped + 1 } else { 0 };
        skips
    }

    /// Asks the voters for their clocks. Pass the result of each future to [`Self::finished`].
    pub(crate) fn ask(&mut self, parts: &PdParts) -> Vec<BoxFuture<'static, NodeId>> {
        let (directory, asked) = (parts.directory.load(), parts.env.now());
        let others = voters(parts).others.into_iter().filter_map(|id| directory.nodes.get(&id));
        let idle = others.filter(|node| self.asked.insert(node.id));
        let calls = idle.map(|node| {
            let (id, env, deadline) = (node.id, parts.env.clone(), asked.after(READING_LIFE));
            let call = parts.transport.call_pd(&node.grpc_address, PdRequest::Clock, deadline);
            call.map(move |answer| {
                if let (Ok(Ok(PdReply::Clock(reading))), Some(clock)) =
                    (answer, env.clock.cluster())
                {
                    clock.hear(id, reading, asked);
                }
                id
            })
            .boxed()
        });
        calls.collect()
    }

    pub(crate) fn finished(&mut self, node: NodeId) {
        self.asked.remove(&node);
    }

    /// Corrects the cluster's time by the answers so far.
    pub(crate) fn decide(&mut self, parts: &PdParts) {
        let Some(clock) = parts.env.clock.cluster() else { return };
        let (node, now) = (parts.node.id, parts.env.now());
        if let Some(ms) = clock.decide(voters(parts)) {
            let (way, by) = (if ms > 0 { "forward" } else { "back" }, span(ms.unsigned_abs()));
            tracing::warn!(%node, "the cluster's time has followed the wall clocks {way} by {by}. {ADVICE}");
        }
        let ms = clock.status().own_offset_ms;
        let is_due = self.warned_at.is_none_or(|at| now.since(at) >= WARNING_INTERVAL);
        if ms.unsigned_abs() > MAX_OFFSET_MS && is_due {
            self.warned_at = Some(now);
            let (way, by) = (if ms > 0 { "ahead of" } else { "behind" }, span(ms.unsigned_abs()));
            tracing::warn!(%node, "this machine's clock is {by} {way} the cluster's time; check its time service. {ADVICE}");
        } else if ms.unsigned_abs() < MAX_OFFSET_MS / 2 && self.warned_at.take().is_some() {
            tracing::info!(%node, "this machine's clock agrees with the cluster's time again");
        }
        let shift_ms = parts.env.clock.shift().ms;
        if std::mem::replace(&mut self.shift_ms, shift_ms) < shift_ms {
            let by = span(shift_ms);
            tracing::warn!(%node, "timestamps are {by} ahead of the clocks; TTLs and dates allow for that. {ADVICE}");
        }
    }
}

fn max_skipped(silent_after: Duration) -> u64 {
    let pause = (silent_after / ROUNDS_PER_SILENCE).clamp(INTERVAL, MAX_PAUSE);
    pause.as_secs() / INTERVAL.as_secs() - 1
}

/// The status has a fresh reading of this node's wall clock, so a machine that has slept asks at once.
fn all_agree(status: &ClockStatus, voters: &Voters) -> bool {
    let is_near = |ms: i64| ms.unsigned_abs() < MAX_OFFSET_MS / 2;
    status.trust == ClockTrust::Confirmed
        && is_near(status.own_offset_ms)
        && status.offsets_ms.len() == voters.others.len()
        && status.offsets_ms.iter().all(|(_, ms)| is_near(*ms))
}

fn voters(parts: &PdParts) -> Voters {
    let (directory, mut voters) = (parts.directory.load(), Voters::default());
    // A node that has yet to get PD's list may be missing from its own directory.
    let unlisted = (!directory.nodes.contains_key(&parts.node.id)).then_some(&parts.node);
    for node in directory.in_order().chain(unlisted).take(MAX_VOTERS) {
        if node.id == parts.node.id {
            voters.has_this_node = true;
        } else if node.supports().allows(Feature::ClockChecks) {
            voters.others.push(node.id);
        } else {
            voters.old += 1;
        }
    }
    voters
}

/// Rounds `ms` to a unit that suits it.
fn span(ms: u64) -> String {
    let units =
        [(86_400_000, "days"), (3_600_000, "hours"), (60_000, "minutes"), (1000, "seconds")];
    let (unit, name) = units.into_iter().find(|(unit, _)| ms >= 2 * unit).unwrap_or((1, "ms"));
    format!("{} {name}", ms.saturating_add(unit / 2) / unit)
}

#[cfg(test)]
mod tests;
