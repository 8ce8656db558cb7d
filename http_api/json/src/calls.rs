//! Response bodies for the calls of a TiKV client's transactions.
use super::bytes::{BytesOut, Enc};
use super::live::RequestOut;
use super::reply::{Decimal, user_part};
use serde::Serialize;
use std::cmp::Reverse;
use troupe_types::report::requests::{LockMet, TxnCall};
use troupe_types::{Key, NodeId, Timestamp};
use utoipa::ToSchema;

/// A lock that was in a call's way.
#[derive(Debug, Serialize, ToSchema)]
pub struct LockMetOut {
    /// Start timestamp of the transaction that held it when the wait began.
    #[schema(value_type = String)]
    pub holder: Decimal,
    /// The locked key, cut after about 250 bytes. Only for administrators.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<BytesOut>,
    /// The holder's primary key, likewise.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub primary: Option<BytesOut>,
    /// From the start of the call to the start of the wait, in microseconds.
    pub after_us: u64,
    /// 0 if the call did not queue, but left the lock to its client.
    pub waited_us: u64,
}

/// A finished call of a transaction.
#[derive(Debug, Serialize, ToSchema)]
pub struct TxnCallOut {
    /// Its `operation` is the method of TiKV's protocol.
    pub request: RequestOut,
    /// Start timestamp of its transaction.
    #[schema(value_type = String)]
    pub start_ts: Decimal,
    /// Id of the Region.
    pub region: u64,
    /// `ok`, `locked`, `write_conflict`, `deadlock`, `key_error`, `region_error` or `unknown`.
    pub outcome: String,
    /// The lock that it waited for longest, or else the first that it returned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lock: Option<LockMetOut>,
}

impl TxnCallOut {
    fn new(node: NodeId, call: TxnCall, shows_keys: bool) -> Self {
        let shown = |key: Key| shows_keys.then(|| BytesOut::key(user_part(&key), Enc::Auto));
        let lock = |LockMet { holder, key, primary, after_us, waited_us }| LockMetOut {
            holder: Decimal(holder.get()),
            key: shown(key),
            primary: primary.and_then(shown),
            after_us,
            waited_us,
        };
        Self {
            request: RequestOut::new(node, call.request),
            start_ts: Decimal(call.start_ts.get()),
            region: call.region.get(),
            outcome: call.outcome,
            lock: call.lock.map(lock),
        }
    }
}

/// Calls of transactions.
#[derive(Debug, Serialize, ToSchema)]
pub struct TxnCallsOut {
    /// The latest calls, oldest first.
    pub items: Vec<TxnCallOut>,
    /// Calls of other transactions that met this one's locks, oldest first.
    pub blocked: Vec<TxnCallOut>,
    /// Ids of the nodes that did not respond, or have not been upgraded.
    pub silent: Vec<u64>,
}

impl TxnCallsOut {
    /// Keeps the latest `limit` calls in each list. Without `txn`, all calls are `items`.
    #[must_use]
    pub fn new(
        txn: Option<Timestamp>,
        answers: Vec<(NodeId, Option<Vec<TxnCall>>)>,
        limit: usize,
        shows_keys: bool,
    ) -> Self {
        let silent = answers.iter().filter(|it| it.1.is_none()).map(|it| it.0.get()).collect();
        let mut calls = Vec::new();
        for (node, found) in answers {
            calls.extend(found.into_iter().flatten().map(|call| (node, call)));
        }
        calls.sort_by_key(|(_, call)| Reverse(call.request.at));
        let (own, others): (Vec<_>, Vec<_>) =
            calls.into_iter().partition(|(_, call)| txn.is_none_or(|txn| call.start_ts == txn));
        let list = |calls: Vec<(NodeId, TxnCall)>| {
            let latest = calls.into_iter().take(limit).rev();
            latest.map(|(node, call)| TxnCallOut::new(node, call, shows_keys)).collect()
        };
        Self { items: list(own), blocked: list(others), silent }
    }
}
