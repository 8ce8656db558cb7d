//! Response bodies for transaction outcomes.
use super::id;
use super::row::{KvItem, KvRow, RowStyle};
use super::when::WallTime;
use crate::bytes::BytesOut;
use crate::cursor::{self, ListingParams, Place};
use crate::reply::{Decimal, user_part};
use serde::Serialize;
use troupe_types::txn::TxnRow;
use troupe_types::txn::session::{
    CommitProtocol, CommittedBy, OneShotOutcome, SessionPhase, SessionState, TakeStop,
    TxnIsolation, TxnMode, TxnOpResult,
};
use troupe_types::{ClusterId, Key};
use utoipa::ToSchema;

/// Result of a step.
#[derive(Debug, Serialize, ToSchema)]
#[serde(untagged)]
pub enum StepOut {
    /// A row or a missing key. For `add`, the row holds the sum; for `patch`, the new document.
    Row(KvItem),
    /// Rows returned by a scan.
    Rows {
        /// Rows, in scan order.
        items: Vec<KvRow>,
        /// Cursor to pass to a later scan step for the next page; absent on the last page.
        #[serde(skip_serializing_if = "Option::is_none")]
        next_cursor: Option<String>,
        /// Use `next_cursor`.
        #[schema(deprecated)]
        more: bool,
    },
    /// Rows that were taken.
    Taken {
        /// Rows, in key order.
        items: Vec<KvRow>,
        /// Why the step stopped. `limit`: the row limit was reached. `end`: the range has no more
        /// rows. `locked`: other transactions hold the rest; retry later. `bytes`: the read limit was
        /// reached; take again, from `next_start` if it is present.
        #[schema(value_type = String)]
        stopped_by: TakeStop,
        /// Set if the step stopped after skipping too many deleted rows. Use it as the next `start`.
        #[serde(skip_serializing_if = "Option::is_none")]
        next_start: Option<BytesOut>,
    },
    /// The step takes effect when the transaction commits.
    Done {
        /// Always true.
        done: bool,
    },
}

/// The parts of a step that are needed to render its result.
#[derive(Clone, Debug, Default)]
pub struct StepInfo {
    /// The step's key, if it has one.
    pub key: Key,
    /// For a scan, the cluster and parameters that its cursors are bound to.
    pub scan: Option<(ClusterId, ListingParams)>,
    pub keys_only: bool,
}

/// Renders the result of each step.
#[must_use]
pub fn steps_out(asked: &[StepInfo], results: Vec<TxnOpResult>, style: RowStyle) -> Vec<StepOut> {
    let unknown = StepInfo::default();
    let asked = asked.iter().chain(std::iter::repeat(&unknown));
    results.into_iter().zip(asked).map(|(result, asked)| step_out(asked, result, style)).collect()
}

fn step_out(asked: &StepInfo, result: TxnOpResult, style: RowStyle) -> StepOut {
    let style = RowStyle { keys_only: asked.keys_only, ..style };
    let rows_out = |rows: Vec<TxnRow>| rows.into_iter().map(|row| KvRow::new(row, style)).collect();
    match result {
        TxnOpResult::Done => StepOut::Done { done: true },
        TxnOpResult::Value(row) => StepOut::Row(KvItem::new(&asked.key, row, style)),
        TxnOpResult::Rows { rows, rest } => {
            let cursor = |(rest, (cluster, question)): (_, &(_, _))| {
                cursor::encode(*cluster, question, &Place::new(rest))
            };
            let more = rest.is_some();
            let next_cursor = rest.zip(asked.scan.as_ref()).map(cursor);
            StepOut::Rows { items: rows_out(rows), next_cursor, more }
        }
        TxnOpResult::Taken { rows, stopped_by, next } => {
            let next_start = next.map(|next| BytesOut::key(user_part(&next), style.enc));
            StepOut::Taken { items: rows_out(rows), stopped_by, next_start }
        }
    }
}

/// Outcome of a single-request transaction.
#[derive(Debug, Serialize, ToSchema)]
pub struct TxnOut {
    /// Whether the conditions held, in which case `then` was executed.
    pub succeeded: bool,
    /// Commit timestamp: the version of everything it wrote. Absent if it changed nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub version: Option<Decimal>,
    /// Date and time of `version`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub committed_at: Option<WallTime>,
    /// Timestamp of its snapshot; only if it changed nothing. A key that a pessimistic transaction
    /// read under a lock may have a later version.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub read_ts: Option<Decimal>,
    /// How it was committed: `one_phase`, `async`, `two_phase`, or `nothing` if it changed nothing. Absent if
    /// `repeated`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub committed_by: Option<CommittedBy>,
    /// Number of attempts.
    pub attempts: u32,
    /// True if this is the replayed result of an earlier request with the same Idempotency-Key.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub repeated: bool,
    /// One result for each step that was executed.
    pub results: Vec<StepOut>,
    /// Use `version` or `read_ts`.
    #[schema(deprecated, value_type = String, required = false)]
    pub commit_ts: Decimal,
}

impl TxnOut {
    /// Converts `outcome`. `asked` describes the steps of the branch that was executed.
    #[must_use]
    pub fn new(outcome: OneShotOutcome, asked: &[StepInfo], style: RowStyle) -> Self {
        let version = wrote(&outcome).then_some(outcome.commit_ts);
        let read_ts = version.is_none().then_some(outcome.commit_ts);
        Self {
            succeeded: outcome.succeeded,
            version: version.map(|ts| Decimal(ts.get())),
            committed_at: version.map(WallTime::from),
            read_ts: read_ts.map(|ts| Decimal(ts.get())),
            committed_by: (!outcome.repeated).then_some(outcome.committed_by),
            commit_ts: Decimal(outcome.commit_ts.get()),
            attempts: outcome.attempts,
            repeated: outcome.repeated,
            results: steps_out(asked, outcome.results, style),
        }
    }
}

/// Returns whether the transaction committed anything, in this attempt or an earlier one.
#[must_use]
pub fn wrote(outcome: &OneShotOutcome) -> bool {
    outcome.repeated || outcome.committed_by != CommittedBy::Nothing
}

/// Results of steps in an interactive transaction.
#[derive(Debug, Serialize, ToSchema)]
pub struct OpsOut {
    /// One result for each step.
    pub results: Vec<StepOut>,
}

/// An interactive transaction.
#[derive(Debug, Serialize, ToSchema)]
pub struct SessionOut {
    /// Id of the transaction.
    pub txn: String,
    /// `open`, `committing`, `committed`, `rolled_back` or `unknown`.
    pub state: &'static str,
    /// Start timestamp, which identifies the snapshot that it reads.
    #[schema(value_type = String)]
    pub start_ts: Decimal,
    /// Commit timestamp: the version of everything it wrote. Absent if it changed nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub version: Option<Decimal>,
    /// Date and time of `version`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub committed_at: Option<WallTime>,
    /// How it was committed: `one_phase`, `async`, `two_phase`, or `nothing` if it changed nothing.
    /// Absent if this is no longer known.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub committed_by: Option<CommittedBy>,
    /// `optimistic` or `pessimistic`. Like `isolation` and `commit`, absent if the node that owned it is gone.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub mode: Option<TxnMode>,
    /// `snapshot` or `serializable`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub isolation: Option<TxnIsolation>,
    /// `auto`, `async` or `two_phase`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub commit: Option<CommitProtocol>,
    /// Number of keys that it has written or locked.
    pub keys: u64,
    /// Id of a Store on the node that owns it.
    pub owner_store: u64,
    /// When it began, in Unix milliseconds.
    pub began_at_ms: u64,
    /// Milliseconds until it is rolled back for being idle; only while it is open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// Use `version`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(deprecated, value_type = Option<String>)]
    pub commit_ts: Option<Decimal>,
    /// Use `ttl_ms`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(deprecated)]
    pub expires_in_ms: Option<u64>,
}

impl From<&SessionState> for SessionOut {
    fn from(state: &SessionState) -> Self {
        let (name, version, committed_by) = match state.phase {
            SessionPhase::Open => ("open", None, None),
            SessionPhase::Committing => ("committing", None, None),
            SessionPhase::Committed { by: by @ Some(CommittedBy::Nothing), .. } => {
                ("committed", None, by)
            }
            SessionPhase::Committed { commit_ts, by } => ("committed", Some(commit_ts), by),
            SessionPhase::RolledBack => ("rolled_back", None, None),
            SessionPhase::Unknown => ("unknown", None, None),
        };
        let commit_ts = if let SessionPhase::Committed { commit_ts, .. } = state.phase {
            Some(Decimal(commit_ts.get()))
        } else {
            None
        };
        let ttl_ms = (state.phase == SessionPhase::Open).then_some(state.expires_in_ms);
        let settings = state.settings;
        Self {
            txn: id::format(&state.id),
            state: name,
            start_ts: Decimal(state.id.start_ts.get()),
            version: version.map(|ts| Decimal(ts.get())),
            committed_at: version.map(WallTime::from),
            committed_by,
            mode: settings.map(|settings| settings.mode),
            isolation: settings.map(|settings| settings.isolation),
            commit: settings.map(|settings| settings.commit),
            keys: state.keys,
            owner_store: state.id.store.get(),
            began_at_ms: state.began_at.get(),
            ttl_ms,
            commit_ts,
            expires_in_ms: ttl_ms,
        }
    }
}

/// The interactive transactions that are open on a node.
#[derive(Debug, Serialize, ToSchema)]
pub struct SessionsOut {
    /// Id of the node.
    pub node: u64,
    /// Open transactions.
    pub items: Vec<SessionOut>,
}
