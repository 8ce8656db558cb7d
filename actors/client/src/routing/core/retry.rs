//! Decides whether and how to retry a request after an error.
use std::time::Duration;
use troupe_transport::TransportError;
use troupe_types::error::NotReadyReason;
use troupe_types::{Code, Peer, Region, RegionEpoch, RegionError};

/// What to do after a failed attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RetryAction {
    /// Retry on this replica, which is reported to be the leader.
    TryLeader(Peer),
    /// Retry on another replica.
    NextReplica,
    /// The Region has changed. Retry with its descriptor and those of the Regions it split off.
    NewDescriptor { current: Region, siblings: Vec<Region> },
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

impl RetryAction {
    /// Adjusts the action for a request that was routed by `epoch`. A replica that lags behind
    /// rejects the request with an older descriptor, which must not replace the newer one.
    #[must_use]
    pub fn routed_by(self, epoch: RegionEpoch) -> Self {
        match self {
            Self::NewDescriptor { current, .. } if !epoch.is_stale(current.epoch) => {
                Self::NextReplica
            }
            other => other,
        }
    }
}

/// Returns how to handle an error from a Region.
#[must_use]
pub fn on_region_error(error: &RegionError, is_write: bool) -> RetryAction {
    match error {
        RegionError::NotLeader { leader: Some(leader), .. } => RetryAction::TryLeader(*leader),
        // No other replica would know more.
        RegionError::NotReady { why: NotReadyReason::TimestampUnchecked, .. } => {
            RetryAction::BackOff { at_least_ms: 0 }
        }
        RegionError::NotLeader { leader: None, .. }
        | RegionError::RegionHalted { .. }
        | RegionError::NotReady { .. } => RetryAction::NextReplica,
        RegionError::EpochNotMatch { current, siblings } => {
            RetryAction::NewDescriptor { current: (**current).clone(), siblings: siblings.clone() }
        }
        RegionError::RegionNotFound { .. }
        | RegionError::KeyNotInRegion { .. }
        | RegionError::WrongRecipient => RetryAction::RefreshRoute,
        RegionError::ServerIsBusy { backoff_ms, .. } => {
            RetryAction::BackOff { at_least_ms: *backoff_ms }
        }
        RegionError::StaleCommand | RegionError::MaxTimestampNotSynced { .. } => {
            RetryAction::BackOff { at_least_ms: 0 }
        }
        RegionError::EntryTooLarge { .. } | RegionError::ReplyTooLarge { .. } => {
            RetryAction::Fail(Code::TooLarge)
        }
        RegionError::DiskFull { .. } => RetryAction::Fail(Code::DiskFull),
        RegionError::DeadlineExceeded => RetryAction::Fail(Code::DeadlineExceeded),
        RegionError::OutcomeUnknown { .. } if is_write => RetryAction::Fail(Code::OutcomeUnknown),
        RegionError::OutcomeUnknown { .. } => RetryAction::NextReplica,
        RegionError::ChangeRefused { .. } => RetryAction::Fail(Code::OperatorConflict),
        RegionError::Malformed { .. } => RetryAction::Fail(Code::Corruption),
    }
}

/// Returns how to handle a transport error.
#[must_use]
pub fn on_transport_error(error: &TransportError, is_write: bool) -> RetryAction {
    match error {
        TransportError::Broken { .. } if is_write => RetryAction::Fail(Code::OutcomeUnknown),
        TransportError::Broken { .. }
        | TransportError::Unreachable { .. }
        | TransportError::Refused { .. } => RetryAction::NextReplica,
        TransportError::UnknownAddress => RetryAction::RefreshRoute,
    }
}

/// Exponential backoff between the attempts of a request.
#[derive(Clone, Copy, Debug, Default)]
pub struct RetryBackoff {
    failures: u32,
    hints: u32,
    descriptors: u32,
}

const MIN_BACKOFF: Duration = Duration::from_millis(2);
const MAX_BACKOFF: Duration = Duration::from_millis(200);
/// Maximum number of leader hints followed without backoff. Replicas that point at each other would
/// otherwise cause a busy loop.
const MAX_IMMEDIATE_HINTS: u32 = 2;
/// Maximum number of new descriptors that restart the backoff. A merge takes a few steps, but a
/// lagging PD could make a request learn the same descriptor again and again.
const MAX_RESTARTS: u32 = 4;

impl RetryBackoff {
    /// Returns the delay before the next attempt, which doubles with each failure.
    pub fn next(&mut self, action: &RetryAction) -> Duration {
        let grown = MIN_BACKOFF.saturating_mul(1 << self.failures.min(16)).min(MAX_BACKOFF);
        self.failures += 1;
        match action {
            RetryAction::TryLeader(_) if self.hints < MAX_IMMEDIATE_HINTS => {
                self.hints += 1;
                self.failures -= 1;
                Duration::ZERO
            }
            // Earlier failures say nothing about the Region that now holds the keys.
            RetryAction::NewDescriptor { .. } if self.descriptors < MAX_RESTARTS => {
                *self = Self { descriptors: self.descriptors + 1, ..Self::default() };
                Duration::ZERO
            }
            RetryAction::BackOff { at_least_ms } => grown.max(Duration::from_millis(*at_least_ms)),
            RetryAction::TryLeader(_)
            | RetryAction::NewDescriptor { .. }
            | RetryAction::NextReplica
            | RetryAction::RefreshRoute
            | RetryAction::Fail(_) => grown,
        }
    }
}
