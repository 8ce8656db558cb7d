//! Records the errors that a request encounters, and picks its error code if it times out.
use std::collections::BTreeSet;
use troupe_transport::TransportError;
use troupe_types::error::NotReadyReason;
use troupe_types::pd::PdError;
use troupe_types::{Code, RegionError, RegionId};

/// A category of errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CauseKind {
    /// There is no leader, or the leader is unreachable.
    Leaderless,
    /// There is a leader, but it has not replied or was not tried. Inconclusive on its own.
    Unanswered,
    /// A replica is out of service.
    Halted,
    /// Queues are full.
    Busy,
    /// PD is unavailable.
    Pd,
    /// A transient error, such as a changed descriptor or a superseded proposal.
    Transient,
}

/// The errors of one request, newest last.
#[derive(Clone, Debug, Default)]
pub struct Causes {
    lines: Vec<String>,
    seen: BTreeSet<CauseKind>,
    retry_after_ms: Option<u64>,
    region: Option<RegionId>,
    /// An attempt got no reply, or a reply that its outcome is unknown.
    may_have_arrived: bool,
    /// Number of `MaxTimestampNotSynced` rejections left before giving up; `None` is unlimited.
    sync_retries_left: Option<u32>,
}

/// Maximum number of errors included in the response.
const MAX_CAUSES: usize = 8;

impl Causes {
    /// Creates the history of a request that gives up after `rejections` rejections from leaders
    /// that have not yet synced their maximum read timestamp.
    #[must_use]
    pub fn with_sync_retries(rejections: u32) -> Self {
        Self { sync_retries_left: Some(rejections), ..Self::default() }
    }

    /// Returns whether the limit set by [`Self::with_sync_retries`] has been reached.
    #[must_use]
    pub fn sync_retries_exhausted(&self) -> bool {
        self.sync_retries_left == Some(0)
    }

    /// Returns whether nothing has failed yet.
    pub(crate) fn is_empty(&self) -> bool {
        self.seen.is_empty()
    }

    /// Returns whether any attempt may have taken effect, or still may. If not, all were rejected.
    #[must_use]
    pub fn may_have_arrived(&self) -> bool {
        self.may_have_arrived
    }

    /// Records an error returned by a Region.
    pub fn region_error(&mut self, region: RegionId, error: &RegionError) {
        self.region = Some(region);
        match error {
            RegionError::OutcomeUnknown { .. } => self.may_have_arrived = true,
            RegionError::MaxTimestampNotSynced { .. } => {
                self.sync_retries_left = self.sync_retries_left.map(|left| left.saturating_sub(1));
            }
            RegionError::NotLeader { .. }
            | RegionError::NotReady { .. }
            | RegionError::RegionHalted { .. }
            | RegionError::ServerIsBusy { .. }
            | RegionError::RegionNotFound { .. }
            | RegionError::EpochNotMatch { .. }
            | RegionError::KeyNotInRegion { .. }
            | RegionError::StaleCommand
            | RegionError::EntryTooLarge { .. }
            | RegionError::ReplyTooLarge { .. }
            | RegionError::DiskFull { .. }
            | RegionError::DeadlineExceeded
            | RegionError::ChangeRefused { .. }
            | RegionError::WrongRecipient
            | RegionError::Malformed { .. } => {}
        }
        let kind = match error {
            RegionError::NotReady { why: NotReadyReason::TimestampUnchecked, .. } => CauseKind::Pd,
            RegionError::NotReady { why: NotReadyReason::Merging, .. } => CauseKind::Transient,
            RegionError::NotLeader { leader: Some(_), .. }
            | RegionError::NotReady { why: NotReadyReason::Lagging, .. } => CauseKind::Unanswered,
            RegionError::NotLeader { .. } | RegionError::NotReady { .. } => CauseKind::Leaderless,
            RegionError::RegionHalted { .. } => CauseKind::Halted,
            RegionError::ServerIsBusy { backoff_ms, .. } => {
                self.retry_after_ms = Some(*backoff_ms);
                CauseKind::Busy
            }
            RegionError::RegionNotFound { .. }
            | RegionError::EpochNotMatch { .. }
            | RegionError::KeyNotInRegion { .. }
            | RegionError::StaleCommand
            | RegionError::EntryTooLarge { .. }
            | RegionError::ReplyTooLarge { .. }
            | RegionError::DiskFull { .. }
            | RegionError::DeadlineExceeded
            | RegionError::OutcomeUnknown { .. }
            | RegionError::ChangeRefused { .. }
            | RegionError::WrongRecipient
            | RegionError::MaxTimestampNotSynced { .. }
            | RegionError::Malformed { .. } => CauseKind::Transient,
        };
        self.record(kind, error.to_string());
    }

    /// Records a failure to get a reply from a node.
    pub fn transport_error(&mut self, region: RegionId, store: u64, error: &TransportError) {
        self.region = Some(region);
        let was_sent = matches!(error, TransportError::Broken { .. });
        self.may_have_arrived |= was_sent;
        let kind = if was_sent { CauseKind::Unanswered } else { CauseKind::Leaderless };
        self.record(kind, format!("Store {store}: {error}"));
    }

    /// Records that the deadline passed while the request was waiting to be sent to `store`.
    pub fn unsent(&mut self, region: RegionId, store: u64) {
        self.region = Some(region);
        self.record(
            CauseKind::Unanswered,
            format!("Store {store}: the request was not sent in time"),
        );
    }

    /// Records a failed request to PD.
    pub fn pd_error(&mut self, error: &PdError) {
        self.record(CauseKind::Pd, error.to_string());
    }

    /// Records that PD has no Region for the key.
    pub fn no_region(&mut self) {
        self.record(CauseKind::Pd, "the Placement Driver has no Region for the key".to_owned());
    }

    fn record(&mut self, kind: CauseKind, line: String) {
        self.seen.insert(kind);
        if self.lines.last() == Some(&line) {
            return;
        }
        if self.lines.len() == MAX_CAUSES {
            self.lines.remove(0);
        }
        self.lines.push(line);
    }

    /// Returns the error code for a request that reached its deadline. Such a request had no
    /// effect: an attempt with an unknown outcome would have ended it immediately.
    #[must_use]
    pub fn code_at_deadline(&self) -> Code {
        use CauseKind::{Busy, Halted, Leaderless, Pd, Unanswered};
        let mostly = |kind: CauseKind, others: &[CauseKind]| {
            self.seen.contains(&kind)
                && self.seen.iter().all(|seen| *seen == kind || others.contains(seen))
        };
        if mostly(Leaderless, &[Unanswered]) {
            Code::NoQuorum
        } else if mostly(Halted, &[Leaderless, Unanswered]) {
            Code::RegionUnavailable
        } else if mostly(Busy, &[]) {
            Code::ServerBusy
        } else if mostly(Pd, &[]) {
            Code::PdUnavailable
        } else {
            Code::DeadlineExceeded
        }
    }

    /// Returns the recorded error messages, oldest first.
    #[must_use]
    pub fn lines(&self) -> &[String] {
        &self.lines
    }

    /// Returns the backoff suggested by the most recent `ServerIsBusy` error.
    #[must_use]
    pub fn retry_after_ms(&self) -> Option<u64> {
        self.retry_after_ms
    }

    /// Returns the last Region contacted.
    #[must_use]
    pub fn region(&self) -> Option<RegionId> {
        self.region
    }
}
