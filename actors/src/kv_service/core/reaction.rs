//! Decides whether and how to retry a request after an error.
use crate::transport::TransportError;
use std::time::Duration;
use troupe_types::error::NotReadyReason;
use troupe_types::{Code, Peer, Region, RegionError};

/// What to do after a failed attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reaction {
    /// Retry on this replica, which is reported to be the leader.
    AskLeader(Peer),
    /// Retry on another replica.
    NextReplica,
    /// Retry with this new descriptor.
    NewDescriptor(Region),
    /// The route is stale: fetch it from PD.
    RefreshRoute,
    /// Retry on the same replica after a delay.
    BackOff {
        /// If 0, only the regular backoff applies.
        at_least_ms: u64,
    },
    /// Retrying is pointless or unsafe.
    Fail(Code),
}

/// Returns how to handle an error from a Region.
#[must_use]
pub fn on_region_error(error: &RegionError, is_write: bool) -> Reaction {
    match error {
        RegionError::NotLeader { leader: Some(leader), .. } => Reaction::AskLeader(*leader),
        // No other replica would know more.
        RegionError::NotReady { why: NotReadyReason::TimestampUnchecked, .. } => {
            Reaction::BackOff { at_least_ms: 0 }
        }
        RegionError::NotLeader { leader: None, .. }
        | RegionError::RegionHalted { .. }
        | RegionError::NotReady { .. } => Reaction::NextReplica,
        RegionError::EpochNotMatch { current } => Reaction::NewDescriptor(current.as_ref().clone()),
        RegionError::RegionNotFound { .. }
        | RegionError::KeyNotInRegion { .. }
        | RegionError::WrongRecipient => Reaction::RefreshRoute,
        RegionError::ServerIsBusy { backoff_ms, .. } => {
            Reaction::BackOff { at_least_ms: *backoff_ms }
        }
        RegionError::StaleCommand | RegionError::MaxTimestampNotSynced { .. } => {
            Reaction::BackOff { at_least_ms: 0 }
        }
        RegionError::EntryTooLarge { .. } | RegionError::ReplyTooLarge { .. } => {
            Reaction::Fail(Code::TooLarge)
        }
        RegionError::DiskFull { .. } => Reaction::Fail(Code::DiskFull),
        RegionError::DeadlineExceeded => Reaction::Fail(Code::DeadlineExceeded),
        RegionError::OutcomeUnknown { .. } if is_write => Reaction::Fail(Code::OutcomeUnknown),
        RegionError::OutcomeUnknown { .. } => Reaction::NextReplica,
        RegionError::ChangeRefused { .. } => Reaction::Fail(Code::OperatorConflict),
        RegionError::Malformed { .. } => Reaction::Fail(Code::Corruption),
    }
}

/// Returns how to handle a transport error.
#[must_use]
pub fn on_transport_error(error: &TransportError, is_write: bool) -> Reaction {
    match error {
        TransportError::Broken { .. } if is_write => Reaction::Fail(Code::OutcomeUnknown),
        TransportError::Broken { .. }
        | TransportError::Unreachable { .. }
        | TransportError::Refused { .. } => Reaction::NextReplica,
        TransportError::UnknownAddress => Reaction::RefreshRoute,
    }
}

/// Exponential backoff between the attempts of a request.
#[derive(Clone, Copy, Debug, Default)]
pub struct RetryBackoff {
    failures: u32,
    hints: u32,
}

const MIN_BACKOFF: Duration = Duration::from_millis(2);
const MAX_BACKOFF: Duration = Duration::from_millis(200);
/// Maximum number of leader hints followed without backoff. Replicas that point at each other would
/// otherwise cause a busy loop.
const MAX_IMMEDIATE_HINTS: u32 = 2;

impl RetryBackoff {
    /// Returns the delay before the next attempt, which doubles with each failure.
    pub fn next(&mut self, reaction: &Reaction) -> Duration {
        let grown = MIN_BACKOFF.saturating_mul(1 << self.failures.min(16)).min(MAX_BACKOFF);
        self.failures += 1;
        match reaction {
            Reaction::AskLeader(_) if self.hints < MAX_IMMEDIATE_HINTS => {
                self.hints += 1;
                self.failures -= 1;
                Duration::ZERO
            }
            Reaction::NewDescriptor(_) if self.failures == 1 => Duration::ZERO,
            Reaction::BackOff { at_least_ms } => grown.max(Duration::from_millis(*at_least_ms)),
            Reaction::AskLeader(_)
            | Reaction::NewDescriptor(_)
            | Reaction::NextReplica
            | Reaction::RefreshRoute
            | Reaction::Fail(_) => grown,
        }
    }
}
