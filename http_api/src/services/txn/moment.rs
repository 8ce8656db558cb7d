//! Resolves the times given in requests to timestamps.
use crate::error::Problem;
use crate::gate::call::Call;
use crate::json::txn::when::{WallTime, When};
use troupe_actors::client::kv_service::CallOptions;
use troupe_actors::runtime::cluster_clock::ADVICE;
use troupe_types::{Timestamp, UnixMillis, to_millis};

/// Returns whether `ts` matches `when`. An age always does, as it resolves differently each time.
#[must_use]
pub fn matches_time(ts: Timestamp, when: When) -> bool {
    match when {
        When::At(at) => at == ts,
        When::Wall(at) => at.get() == ts.physical_ms(),
        When::Ago(_) => true,
    }
}

/// Turns a date into the physical part of the timestamps that were issued then.
pub(crate) fn shifted(call: &Call, name: &'static str, when: When) -> Result<When, Problem> {
    let When::Wall(date) = when else { return Ok(when) };
    let shift = call.shift();
    shift.physical_at(date).map(When::Wall).ok_or_else(|| {
        let detail = format!(
            "the cluster's clock was wrong before {}, so earlier dates are ambiguous; \
             give `{name}` as a version. {ADVICE}",
            WallTime(shift.since)
        );
        Problem::bad_parameter(name, detail)
    })
}

/// Resolves `when` to a timestamp using the oracle's clock. This node's clock may be ahead, which
/// would put a recent time in the future.
///
/// # Errors
/// `BAD_PARAMETER` if the time is out of range, or any error from the oracle.
pub async fn resolve(
    call: &Call,
    name: &'static str,
    when: When,
    options: &CallOptions,
) -> Result<Timestamp, Problem> {
    // A stale read has to work without PD.
    let now = async || match call.is_stale() {
        true => Ok(Timestamp::compose(call.service().cluster_time().get(), 0)),
        false => call.service().timestamp(options).await,
    };
    let ts = match shifted(call, name, when)? {
        When::At(ts) => Some(ts),
        When::Wall(at) => at_time(at, now().await?),
        When::Ago(ago) => {
            let now = now().await?.physical_ms();
            Some(Timestamp::compose(now.saturating_sub(to_millis(ago)), 0))
        }
    };
    let ts = ts.filter(|ts| *ts != Timestamp::ZERO);
    ts.ok_or_else(|| Problem::bad_parameter(name, format!("`{name}` is out of range")))
}

/// Returns the last timestamp in millisecond `ms`, or `now` if that is the current one, so that a
/// version is visible at its reported commit time. Returns `None` if `ms` is out of range.
fn at_time(UnixMillis(ms): UnixMillis, now: Timestamp) -> Option<Timestamp> {
    const MS_END: u64 = 1 << 45;
    let last = |ms| Timestamp(Timestamp::compose(ms + 1, 0).get() - 1);
    if now.physical_ms() == ms { Some(now) } else { (ms < MS_END).then(|| last(ms)) }
}

/// Parses and resolves an optional time.
///
/// # Errors
/// As [`When::parse`] and [`resolve`].
pub async fn optional(
    call: &Call,
    name: &'static str,
    text: Option<&str>,
    options: &CallOptions,
) -> Result<Option<Timestamp>, Problem> {
    let Some(text) = text else { return Ok(None) };
    resolve(call, name, When::parse(name, text)?, options).await.map(Some)
}
