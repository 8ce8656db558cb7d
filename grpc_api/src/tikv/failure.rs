//! Errors in the form that TiKV's clients expect. They match some of these texts. Pure.
use crate::proto::deadlock::WaitForEntry;
use crate::proto::kvrpcpb::*;
use crate::proto::{coprocessor, errorpb};
use crate::view::View;
use bytes::Bytes;
use troupe_actors::client::kv_service::{ServiceError, WriteOutcome};
use troupe_types::key::{PREFIX_LEN, keyspace_of};
use troupe_types::txn::deadlock::WaitEdge;
use troupe_types::txn::error::ConflictReason;
use troupe_types::txn::{self, LockKind, TxnError};
use troupe_types::{Class, Code, Key, Timestamp};

pub(crate) enum Failure {
    /// The request had no effect, and the client should send it again.
    Region(Box<errorpb::Error>),
    Key(Box<KeyError>),
    /// The request may have taken effect.
    Unknown(String),
}

impl From<ServiceError> for Failure {
    fn from(cause: ServiceError) -> Self {
        let (reason, region_id) = (cause.to_string(), cause.region.unwrap_or_default().get());
        let mut error = errorpb::Error { message: reason.clone(), ..Default::default() };
        match (cause.code, cause.code.class()) {
            (Code::RegionNotFound, _) => {
                error.region_not_found = Some(errorpb::RegionNotFound { region_id })
            }
            (Code::BadRange, _) => {
                error.key_not_in_region = Some(errorpb::KeyNotInRegion { region_id })
            }
            (Code::ServerBusy | Code::RateLimited | Code::LockWaitTimeout, _) => {
                error.server_is_busy = Some(errorpb::ServerIsBusy { reason })
            }
            (Code::DiskFull, _) => error.disk_full = Some(errorpb::DiskFull { reason }),
            (Code::DataNotReady, _) => {
                error.data_is_not_ready = Some(errorpb::DataIsNotReady { region_id })
            }
            (_, Class::Retry) => {
                error.not_leader = Some(errorpb::NotLeader { region_id, leader: None })
            }
            (_, Class::Unknown | Class::Fatal) => return Self::Unknown(reason),
            (_, Class::BadInput | Class::Conflict) => {
                return Self::Key(KeyError { abort: reason, ..Default::default() }.into());
            }
        }
        Self::Region(error.into())
    }
}

impl Failure {
    /// Returns whether the call had no effect, and might succeed without one of its keys.
    pub(super) fn may_concern_one_key(&self) -> bool {
        match self {
            Self::Region(error) => error.key_not_in_region.is_some(),
            Self::Key(_) => true,
            Self::Unknown(_) => false,
        }
    }

    /// An unknown outcome becomes a status, because most clients take `undetermined_result` for an error without effect.
    pub(super) fn into_response<R: Fallible>(self) -> Result<R, tonic::Status> {
        match self {
            Self::Region(error) => Ok(R::with_region_error(error)),
            Self::Key(error) => Ok(R::with_key_error(*error)),
            Self::Unknown(why) => Err(tonic::Status::unknown(why)),
        }
    }
}

/// A write that has partly succeeded must not look like one without effect.
pub(super) fn all_written(outcome: WriteOutcome) -> Result<(), ServiceError> {
    match outcome
        .failed
        .into_iter()
        .map(|(_, error)| error)
        .max_by_key(|it| it.code.class() == Class::Unknown)
    {
        None => Ok(()),
        Some(error) if outcome.written == 0 => Err(ServiceError { txn: None, ..error }),
        Some(error) => Err(ServiceError::new(
            Code::OutcomeUnknown,
            format!("only part of the request took effect: {error}"),
        )),
    }
}

/// A response that can carry a [`Failure`].
pub(super) trait Fallible {
    fn with_region_error(error: Box<errorpb::Error>) -> Self;
    fn with_key_error(error: KeyError) -> Self;

    /// Returns the first error in a response that its method has built itself.
    fn key_error(&self) -> Option<&KeyError> {
        None
    }
}

macro_rules! fallible {
    ($field:ident = $convert:expr, $find:expr; $($response:ty),*) => {$(
        impl Fallible for $response {
            fn with_region_error(error: Box<errorpb::Error>) -> Self {
                Self { region_error: Some(error), ..Self::default() }
            }

            fn with_key_error(error: KeyError) -> Self {
                Self { $field: $convert(error), ..Self::default() }
            }

            fn key_error(&self) -> Option<&KeyError> {
                $find(&self.$field)
            }
        }
    )*};
}

fallible!(error = |error| Some(Box::new(error)), Option::as_deref; GetResponse, BufferBatchGetResponse, CommitResponse,
    BatchRollbackResponse, TxnHeartBeatResponse, CheckTxnStatusResponse, CheckSecondaryLocksResponse,
    CleanupResponse, ResolveLockResponse, ScanLockResponse, GcResponse);
// The Rust and Java clients ignore `error`, and would see an empty result.
fallible!(pairs = |error| vec![KvPair { error: Some(Box::new(error)), ..Default::default() }], first_error; BatchGetResponse, ScanResponse);
fallible!(errors = |error| vec![error], <[_]>::first; PrewriteResponse, FlushResponse, PessimisticLockResponse,
    PessimisticRollbackResponse);
fallible!(error = text, |_| None; RawGetResponse, RawGetKeyTtlResponse, RawChecksumResponse, RawPutResponse,
    RawBatchPutResponse, RawDeleteResponse, RawBatchDeleteResponse, RawDeleteRangeResponse, RawCasResponse,
    MvccGetByKeyResponse, MvccGetByStartTsResponse, DeleteRangeResponse, UnsafeDestroyRangeResponse,
    FlashbackToVersionResponse, Unsupported);
fallible!(region_error = final_region_error, |_| None; RawBatchGetResponse, RawScanResponse, RawBatchScanResponse,
    SplitRegionResponse);

impl Fallible for coprocessor::Response {
    fn with_region_error(error: Box<errorpb::Error>) -> Self {
        Self { region_error: Some(error), ..Self::default() }
    }

    fn with_key_error(error: KeyError) -> Self {
        match error.locked {
            Some(lock) => Self { locked: Some(lock), ..Self::default() },
            // TiDB retries a statement if it finds "write conflict" in this text.
            None if error.conflict.is_some() => {
                Self { other_error: error.retryable, ..Self::default() }
            }
            None => Self { other_error: text(error), ..Self::default() },
        }
    }
}

fn first_error(pairs: &[KvPair]) -> Option<&KeyError> {
    pairs.iter().find_map(|it| it.error.as_deref())
}

fn text(error: KeyError) -> String {
    if error.abort.is_empty() { format!("{error:?}") } else { error.abort }
}

/// For responses without a field for errors. This is the only Region error that no client retries.
fn final_region_error(error: KeyError) -> Option<Box<errorpb::Error>> {
    Some(
        errorpb::Error {
            message: text(error),
            raft_entry_too_large: Some(Default::default()),
            ..Default::default()
        }
        .into(),
    )
}

pub(super) fn lock_info(lock: txn::LockInfo, view: View) -> LockInfo {
    let kind = match lock.kind {
        LockKind::Put => Op::Put,
        LockKind::Delete => Op::Del,
        LockKind::Lock => Op::Lock,
        LockKind::Pessimistic => Op::PessimisticLock,
    };
    LockInfo {
        primary_lock: view.shown(lock.primary),
        lock_version: lock.start_ts.get(),
        key: view.shown(lock.key),
        lock_ttl: lock.ttl_ms,
        txn_size: lock.txn_size,
        lock_type: kind.into(),
        lock_for_update_ts: lock.for_update_ts.get(),
        use_async_commit: lock.use_async_commit,
        min_commit_ts: lock.min_commit_ts.get(),
        secondaries: lock.secondaries.into_iter().map(|key| view.shown(key)).collect(),
    }
}

pub(super) fn locked(lock: txn::LockInfo, view: View) -> KeyError {
    KeyError { locked: Some(lock_info(lock, view)), ..Default::default() }
}

/// client-go compares this with the hashes of its own keys, which lack the prefix even in API V2.
fn key_hash(key: &Key) -> u64 {
    farmhash::fingerprint64(key.get(PREFIX_LEN..).unwrap_or_default())
}

pub(super) fn wait_entry(edge: WaitEdge, view: View) -> WaitForEntry {
    WaitForEntry {
        txn: edge.waiter.get(),
        wait_for_txn: edge.holder.get(),
        key_hash: key_hash(&edge.key),
        key: view.shown(edge.key),
        ..Default::default()
    }
}

/// Describes the deadlock of a request for `key`, which `holder` has locked. `cycle` starts with
/// that request's wait, and has the tag of each.
///
/// The *deadlock key* is the one that the victim holds. If its current statement has locked that
/// key, undoing the statement breaks the cycle, and TiDB runs it again instead of reporting an error.
pub(super) fn deadlock(
    key: Key,
    holder: Timestamp,
    mut cycle: Vec<(WaitEdge, Bytes)>,
    view: View,
) -> KeyError {
    let victim = cycle.first().map(|(edge, _)| edge.waiter);
    // A client fails on any key from another keyspace.
    cycle.retain(|(edge, _)| keyspace_of(&edge.key) == keyspace_of(&key));
    let held = cycle
        .iter()
        .find(|(edge, _)| Some(edge.holder) == victim)
        .map(|(edge, _)| edge.key.clone());
    // TiKV's chain ends with the victim's wait.
    cycle.sort_by_key(|(edge, _)| Some(edge.waiter) == victim);
    let entry =
        |(edge, resource_group_tag)| WaitForEntry { resource_group_tag, ..wait_entry(edge, view) };
    let deadlock = Deadlock {
        lock_ts: holder.get(),
        lock_key: view.shown(key.clone()),
        deadlock_key_hash: held.as_ref().map_or(0, key_hash),
        deadlock_key: view.shown(held.unwrap_or(key)),
        wait_chain: cycle.into_iter().map(entry).collect(),
    };
    KeyError { deadlock: Some(deadlock), ..Default::default() }
}

fn conflict_reason(reason: ConflictReason) -> write_conflict::Reason {
    match reason {
        ConflictReason::Optimistic => write_conflict::Reason::Optimistic,
        ConflictReason::PessimisticRetry => write_conflict::Reason::PessimisticRetry,
        ConflictReason::SelfRolledBack => write_conflict::Reason::SelfRolledBack,
        ConflictReason::LazyUniquenessCheck => write_conflict::Reason::LazyUniquenessCheck,
        ConflictReason::ReadChanged => write_conflict::Reason::RcCheckTs,
    }
}

pub(super) fn key_error(cause: TxnError, view: View) -> KeyError {
    let (mut error, text) = (KeyError::default(), format!("{}: {cause}", cause.code().as_str()));
    match cause {
        TxnError::Locked(lock) => return locked(*lock, view),
        TxnError::WriteConflict {
            start_ts,
            conflict_start_ts,
            conflict_commit_ts,
            key,
            primary,
            reason,
        } => {
            error.retryable =
                "write conflict: another transaction has locked or changed a key".to_owned();
            error.conflict = Some(WriteConflict {
                start_ts: start_ts.get(),
                conflict_ts: conflict_start_ts.get(),
                key: view.shown(key),
                primary: view.shown(primary),
                conflict_commit_ts: conflict_commit_ts.get(),
                reason: conflict_reason(reason).into(),
            });
        }
        TxnError::AlreadyExists { key, .. } => {
            error.already_exist = Some(AlreadyExist { key: view.shown(key) })
        }
        TxnError::LockNotFound { key, .. } => {
            error.retryable = format!("TxnLockNotFound: {text}");
            error.txn_lock_not_found = Some(TxnLockNotFound { key: view.shown(key) });
        }
        TxnError::TxnNotFound { start_ts, primary } => {
            error.txn_not_found =
                Some(TxnNotFound { start_ts: start_ts.get(), primary_key: view.shown(primary) })
        }
        TxnError::Deadlock { lock_ts, key, cycle, .. } => {
            let untagged = cycle.into_iter().map(|edge| (edge, Bytes::new()));
            return deadlock(key, lock_ts, untagged.collect(), view);
        }
        TxnError::CommitTsExpired { start_ts, attempted, key, min_commit_ts } => {
            error.commit_ts_expired = Some(CommitTsExpired {
                start_ts: start_ts.get(),
                attempted_commit_ts: attempted.get(),
                key: view.shown(key),
                min_commit_ts: min_commit_ts.get(),
            });
        }
        TxnError::AssertionFailed {
            start_ts,
            key,
            exists,
            existing_start_ts,
            existing_commit_ts,
        } => {
            error.assertion_failed = Some(AssertionFailed {
                start_ts: start_ts.get(),
                key: view.shown(key),
                assertion: if exists { Assertion::NotExist } else { Assertion::Exist }.into(),
                existing_start_ts: existing_start_ts.get(),
                existing_commit_ts: existing_commit_ts.get(),
            });
        }
        TxnError::PrimaryMismatch(lock) => {
            error.primary_mismatch =
                Some(PrimaryMismatch { lock_info: Some(lock_info(*lock, view)) })
        }
        TxnError::PessimisticLockNotFound { .. } => {
            error.abort = format!("PessimisticLockNotFound: {text}")
        }
        TxnError::FutureTimestamp { .. } => error.abort = format!("invalid max_ts update: {text}"),
        TxnError::RolledBack { .. }
        | TxnError::Committed { .. }
        | TxnError::SnapshotGone { .. }
        | TxnError::LockIfExistsNeedsValues { .. }
        | TxnError::GenerationPassed { .. }
        | TxnError::Duplicate { .. }
        | TxnError::NotAnInteger { .. }
        | TxnError::ReplyTooLong { .. } => error.abort = text,
    }
    error
}

#[cfg(test)]
mod tests;
