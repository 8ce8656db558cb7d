//! Decides whether a request is sent again, and what is known about its outcome if it is not.
//!
//! Two questions are kept apart. [`Safety`] says whether a second attempt could do harm, and depends
//! on the request. [`Patience`] says whether one is worth making, and depends on the program.
use super::failure::{Cause, Failure, GaveUp, Problem};
use super::request::ApiRequest;
use ring::rand::{SystemRandom, generate};
use std::time::Duration;
use tokio::time::Instant;
use troupe_types::Code;

const FIRST_PAUSE: Duration = Duration::from_millis(10);
const MAX_PAUSE: Duration = Duration::from_millis(500);

/// With an `Idempotency-Key`, a node calls nearly every outcome unknown, because it cannot rule out
/// earlier attempts. Only these codes leave the outcome of the attempt itself open.
const OPEN_CODES: [Code; 6] = [
    Code::Corruption,
    Code::IdempotencyMismatch,
    Code::IdempotentInProgress,
    Code::Internal,
    Code::OutcomeUnknown,
    Code::TxnOutcomeUnknown,
];

/// How long a request is tried.
#[derive(Clone, Copy, Debug)]
pub enum Patience {
    /// Each node is tried once, and only if the one before is out of service. This suits a person at a terminal.
    OneRound { timeout: Option<Duration> },
    /// Every transient failure is retried for `timeout`. A node gets `attempt_timeout` to answer.
    Until { timeout: Duration, attempt_timeout: Duration },
}

/// What happens if a request runs twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Safety {
    /// Nobody needs to know whether it has run.
    Read,
    /// It would take effect twice.
    Once,
    /// It takes effect once.
    Repeatable,
    /// It takes effect once, and has an `Idempotency-Key` that no other call has used.
    FreshKey,
    /// It takes effect once, and an earlier call may have sent it already.
    UsersKey,
}

impl Safety {
    pub(crate) fn of(request: &ApiRequest) -> Self {
        match (request.is_write(), request.is_repeatable()) {
            (false, _) => Self::Read,
            (true, true) => Self::Repeatable,
            (true, false) => Self::Once,
        }
    }

    fn may_have_run(self, cause: &Cause) -> bool {
        match cause {
            _ if self == Self::Read => false,
            Cause::Unreachable(_) | Cause::Insecure(_) => false,
            Cause::Malformed(_) | Cause::Unreadable { .. } => false,
            Cause::NoReply(_) => true,
            Cause::Refused(problem) => match problem.outcome.as_deref() {
                Some("unknown") if self == Self::FreshKey => {
                    cause.code().is_none_or(|code| OPEN_CODES.contains(&code))
                }
                outcome => matches!(outcome, Some("unknown" | "applied")),
            },
        }
    }
}

/// Returns whether a problem states the outcome of all attempts, on any node.
fn settles_outcome(problem: &Problem) -> bool {
    // A node that turns a request away at the door speaks only for that attempt.
    !matches!(problem.status, 401 | 403 | 429 | 503)
        && matches!(problem.outcome.as_deref(), Some("not_applied" | "applied"))
}

/// The failed attempts at one request.
pub(super) struct Attempts<'a> {
    request: &'a ApiRequest,
    safety: Safety,
    patience: Patience,
    nodes: usize,
    backoff: Backoff,
    failures: usize,
    failed_handshakes: usize,
    unsettled: Option<Box<Failure>>,
}

impl<'a> Attempts<'a> {
    pub(super) fn new(
        request: &'a ApiRequest,
        safety: Safety,
        patience: Patience,
        nodes: usize,
    ) -> Self {
        let backoff = Backoff::new(match patience {
            Patience::OneRound { timeout } => timeout.unwrap_or(Duration::MAX),
            Patience::Until { timeout, .. } => timeout,
        });
        let (failures, failed_handshakes, unsettled) = (0, 0, None);
        Self { request, safety, patience, nodes, backoff, failures, failed_handshakes, unsettled }
    }

    pub(super) fn time_left(&self) -> Duration {
        self.backoff.time_left()
    }

    /// Returns the pause before the next attempt, or the request's result if there will be none.
    pub(super) fn failed(&mut self, last: &Failure) -> Result<Duration, GaveUp> {
        let may_have_run = self.safety.may_have_run(&last.cause);
        let was_sent = matches!(last.cause, Cause::NoReply(_) | Cause::Refused(_));
        let is_harmful = (may_have_run && self.safety == Safety::Once)
            || (was_sent && self.request.body.is_read_once());
        if let Some(pause) = self.pause(&last.cause).filter(|_| !is_harmful) {
            if may_have_run {
                self.unsettled = Some(Box::new(last.clone()));
            }
            return Ok(pause);
        }
        let is_settled = last.cause.problem().is_some_and(settles_outcome);
        let unsettled = self.unsettled.take().filter(|_| !is_settled);
        let is_in_doubt =
            may_have_run || unsettled.is_some() || (self.safety == Safety::UsersKey && !is_settled);
        Err(GaveUp { last: last.clone(), unsettled, is_in_doubt })
    }

    fn pause(&mut self, cause: &Cause) -> Option<Duration> {
        self.failures += 1;
        self.failed_handshakes += usize::from(matches!(cause, Cause::Insecure(_)));
        match self.patience {
            Patience::OneRound { .. } => {
                let is_out =
                    cause.blames_node() && cause.problem().is_none_or(|it| it.status == 503);
                (is_out && self.failures < self.nodes && !self.time_left().is_zero())
                    .then_some(Duration::ZERO)
            }
            // Wrong certificates are a mistake that waiting does not mend.
            Patience::Until { .. } if self.failed_handshakes == self.nodes.max(self.failures) => {
                None
            }
            Patience::Until { .. } if self.is_outdated(cause) => None,
            Patience::Until { .. } => self.backoff.pause(cause).filter(|_| cause.is_transient()),
        }
    }

    /// Returns whether the request names a transaction or a snapshot that is gone. Others get a new one each time.
    fn is_outdated(&self, cause: &Cause) -> bool {
        let how = cause.problem().and_then(|problem| problem.retry.get("how"));
        let has_ended = how.is_some_and(|how| how == "new_transaction");
        (has_ended && self.request.path.starts_with("/v1/txns/"))
            || (cause.code() == Some(Code::SnapshotGone) && !self.request.is_write())
    }
}

/// Random pauses of growing length, for a limited time.
pub(crate) struct Backoff {
    began: Instant,
    timeout: Duration,
    longest: Duration,
}

impl Backoff {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self { began: Instant::now(), timeout, longest: FIRST_PAUSE }
    }

    fn time_left(&self) -> Duration {
        self.timeout.saturating_sub(self.began.elapsed())
    }

    /// Returns how long to wait after `cause`, or `None` if that leaves no time for another attempt.
    pub(crate) fn pause(&mut self, cause: &Cause) -> Option<Duration> {
        let [random] = generate(&SystemRandom::new()).map_or([0], |it| it.expose());
        let mut pause = self.longest * (256 + u32::from(random)) / 512;
        self.longest = MAX_PAUSE.min(2 * self.longest);
        if cause.code() == Some(Code::RateLimited) {
            let asked = cause.problem().and_then(|it| it.retry.get("after_ms")?.as_u64());
            pause += Duration::from_millis(asked.unwrap_or(0));
        }
        (pause < self.time_left()).then_some(pause)
    }
}

#[cfg(test)]
mod tests;
