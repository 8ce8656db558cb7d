//! Finds jobs, transactions and garbage collection that make no progress.
use super::Severity::{Critical, Warning};
use super::{Facts, Finding, GcFacts, JobFacts, Kind, Survey, duration, plural};
use crate::json::txn::id;
use troupe_actors::client::kv_service::LockHolder;
use troupe_types::txn::gc::{GcBarrier, GcPhase};
use troupe_types::{Timestamp, UnixMillis};

/// A lock is old once its transaction has run for this long.
const OLD_LOCK_MS: u64 = 30_000;
/// Garbage collection has stalled once it is this far behind, plus three of its intervals.
const GC_LAG_MS: u64 = 3_600_000;
const GC_PAGE: &str = "transactions?show=gc";

/// Returns the latest start of a transaction whose locks are old at `now`.
#[must_use]
pub fn old_lock_limit(now: UnixMillis) -> Timestamp {
    Timestamp::compose(now.get().saturating_sub(OLD_LOCK_MS), 0)
}

pub(super) fn check(facts: &Facts, survey: &mut Survey) {
    let jobs = survey.known("jobs", &facts.jobs);
    survey.findings.extend(jobs.into_iter().flatten().filter_map(job));
    let gc = survey.known("garbage collection", &facts.gc);
    survey.findings.extend(gc.and_then(|gc| stalled_gc(gc, facts)));
    if let Some(old) = survey.known("locks", &facts.locks) {
        survey.findings.extend(old_locks(&old.holders, facts.now));
        let silent = |store| (format!("the locks on Store {store}"), "it did not reply".to_owned());
        survey.unchecked.extend(old.silent.iter().map(silent));
    }
}

fn job(JobFacts { name, kind, state, node, error }: &JobFacts) -> Option<Finding> {
    let (severity, title, why, next_step) = match *state {
        "failed" => (
            Critical,
            "has failed",
            "It has stopped at an error that retrying does not fix.",
            format!("Remove the cause and run `troupe job resume {name}`, or delete the job."),
        ),
        "running" if error.is_some() && node.get() == 0 => {
            (Warning, "is not keeping up", "Its copy is getting older.", String::new())
        }
        "running" if error.is_some() => (
            Warning,
            "is failing",
            "It keeps trying, and falls behind meanwhile.",
            format!("Remove the cause of its error, or run `troupe job pause {name}`."),
        ),
        _ => return None,
    };
    let node = Some(*node).filter(|it| it.get() != 0);
    let elsewhere = || {
        format!(
            "Remove the cause, or remove the {kind}, which holds back garbage collection. `troupe job get {name}` shows its lag, and the program that controls it."
        )
    };
    Some(Finding {
        why: why.to_owned(),
        next_step: node.map_or_else(elsewhere, |_| next_step),
        page: Some(format!("jobs?job={name}")),
        node,
        error: error.clone(),
        ..Finding::new(Kind::JobFailing, severity, format!("The {kind} “{name}” {title}"))
    })
}

fn stalled_gc(gc: &GcFacts, &Facts { now, date, .. }: &Facts) -> Option<Finding> {
    let lag =
        |ts: Timestamp| now.get().saturating_sub(gc.life_time_ms).saturating_sub(ts.physical_ms());
    let limit = GC_LAG_MS.saturating_add(gc.interval_ms.saturating_mul(3));
    let oldest = gc.state.barriers.iter().min_by_key(|barrier| barrier.ts);
    if let Some(barrier) = oldest.filter(|barrier| lag(barrier.ts) > limit) {
        return Some(held_gc(barrier, lag(barrier.ts)));
    }
    // Lag alone proves nothing: after a long shutdown, the first round catches up.
    let round = gc.round.as_ref()?;
    let is_stuck = match round.last_error {
        Some(_) if gc.state.gc_safe_point == Timestamp::ZERO => {
            round.number.saturating_mul(gc.interval_ms) > limit
        }
        Some(_) => lag(gc.state.gc_safe_point) > limit,
        None => {
            round.phase != GcPhase::Idle && date.get().saturating_sub(round.began_at.get()) > limit
        }
    };
    is_stuck.then(|| Finding {
        why: "Its rounds do not finish, so old versions pile up and slow down scans.".to_owned(),
        next_step: "Remove the cause. `troupe ctl gc` shows the round's phase and its last error."
            .to_owned(),
        page: Some(GC_PAGE.to_owned()),
        error: round.last_error.clone(),
        ..Finding::new(Kind::GcStalled, Warning, "Garbage collection has stalled".to_owned())
    })
}

fn held_gc(barrier: &GcBarrier, lag_ms: u64) -> Finding {
    let job = barrier.service.strip_prefix(GcBarrier::JOB_PREFIX).and_then(|it| it.split_once('.'));
    let (holder, next_step) = match job {
        Some((name, _)) => (format!("the job “{name}”"), "Let the job catch up, or delete it."),
        None => (
            format!("the barrier “{}”", barrier.service),
            "If its owner is gone, remove it with `troupe ctl gc barrier remove`. If it is meant to last, raise `gc.life-time` to match.",
        ),
    };
    Finding {
        why: format!(
            "It is {} behind `gc.life-time`, so old versions pile up and slow down scans.",
            duration(lag_ms)
        ),
        next_step: next_step.to_owned(),
        page: Some(GC_PAGE.to_owned()),
        ..Finding::new(
            Kind::GcStalled,
            Warning,
            format!("Garbage collection is held back by {holder}"),
        )
    }
}

/// An expired lock is harmless: the next request that meets it resolves it.
fn old_locks(holders: &[LockHolder], now: UnixMillis) -> Option<Finding> {
    let age = |holder: &LockHolder| now.get().saturating_sub(holder.lock.start_ts.physical_ms());
    let mut alive = holders.iter().filter(|holder| age(holder) <= holder.lock.ttl_ms);
    let oldest = alive.next()?;
    let (owner, next_step) = match &oldest.session {
        Some(session) => (
            match session.records_user() {
                true => format!("It is the interactive transaction {}.", id::format(session)),
                false => "It is an interactive transaction.".to_owned(),
            },
            "Let its client finish, or end it with `troupe txn rollback`.",
        ),
        None => (
            "No node that responds has it as an interactive transaction, so it probably belongs to a TiKV client such as TiDB.".to_owned(),
            "End the transaction in its client. In TiDB, look for this id in `INFORMATION_SCHEMA.CLUSTER_TIDB_TRX`.",
        ),
    };
    let others = match alive.count() {
        0 => String::new(),
        count => format!(" Also old: the locks of {}.", plural(count as u64, "other transaction")),
    };
    let start_ts = oldest.lock.start_ts;
    let title = format!("Transaction {start_ts} still holds locks after {}", duration(age(oldest)));
    Some(Finding {
        why: format!("{owner} Writes to its keys wait or fail.{others}"),
        next_step: next_step.to_owned(),
        page: Some(format!("transactions?txn={start_ts}")),
        // Only administrators see this. Such an id would give a monitor the transaction.
        error: oldest.session.filter(|it| !it.records_user()).map(|session| {
            format!(
                "{} began before all nodes were upgraded, so keep its id secret",
                id::format(&session)
            )
        }),
        ..Finding::new(Kind::OldLocks, Warning, title)
    })
}
