//! Keeps etcd's state in transactional rows that clients cannot reach.
//!
//! A request first reads the new end of the log into this node's copy, at a fresh timestamp, so
//! reads are linearizable. A change commits only if the row `head` still names the change before it;
//! otherwise the request starts over. The copy learns of every change from the log, including its
//! own, so an unknown outcome needs no special care.
use super::Draft;
use super::state::State;
use crate::call::{Call, Client};
use crate::proto::etcdserverpb::ResponseHeader;
use crate::proto::troupe::meta::{Change, Lease};
use bytes::Bytes;
use parking_lot::RwLock;
use prost::Message;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Mutex;
use tonic::Status;
use troupe_actors::client::access::Caller;
use troupe_actors::client::kv_service::{CallOptions, ScanOptions};
use troupe_types::key::{COORDINATOR_KEYSPACE, ETCD_ROWS, prefix_end, txn_key};
use troupe_types::txn::session::{Comparison, Condition, OneShot, TxnCompare, TxnOp};
use troupe_types::{Key, KeyRange, Moment, Timestamp};

/// How often a node with watchers reads the log.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);
const PAGE: ScanOptions =
    ScanOptions { limit: 1024, max_bytes: 1 << 20, reverse: false, keys_only: false };

#[derive(Default)]
pub(crate) struct MetaStore {
    pub(super) state: RwLock<State>,
    /// Held by the one request that may update `state`.
    turn: Mutex<Update>,
}

/// The last attempt to update the copy.
#[derive(Default)]
struct Update {
    began: Moment,
    reached: Option<Timestamp>,
}

fn row(table: &str, name: &[u8]) -> Key {
    txn_key(COORDINATOR_KEYSPACE, &[ETCD_ROWS, table.as_bytes(), b"/", name].concat())
}

/// Returns the transaction that appends `change` to a log that starts at `first_kept`.
fn transaction(change: &Change, first_kept: u64) -> OneShot {
    let set = |key, value: Option<Vec<u8>>| match value {
        Some(value) => TxnOp::Put { key, value: value.into(), ttl_ms: None },
        None => TxnOp::Delete { key },
    };
    let (head, number) = (row("head", b""), change.number.to_be_bytes());
    let mut then = vec![
        set(head.clone(), Some(number.into())),
        set(row("log", &number), Some(change.encode_to_vec())),
    ];
    then.extend(
        (first_kept..change.first_kept).map(|old| set(row("log", &old.to_be_bytes()), None)),
    );
    then.extend(
        change
            .events
            .iter()
            .map(|it| set(row("key", it.key()), it.after().map(Message::encode_to_vec))),
    );
    then.extend(change.leases.iter().map(|it| {
        set(row("lease", &it.id.to_be_bytes()), (it.ttl > 0).then(|| it.encode_to_vec()))
    }));
    let condition = match change.number - 1 {
        0 => Condition::Exists(false),
        previous => {
            Condition::Value(Comparison::Eq, Bytes::copy_from_slice(&previous.to_be_bytes()))
        }
    };
    OneShot { conditions: vec![TxnCompare { key: head, condition }], then, ..OneShot::default() }
}

impl Client {
    pub(super) fn etcd_header(&self, revision: i64) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.shared.parts.cluster.get(),
            member_id: self.shared.parts.node.get(),
            revision,
        }
    }

    /// Updates the copy for a watcher, unless someone else just has. Only a lost permission is an error.
    pub(super) async fn poll_meta(self: &Rc<Self>) -> Result<(), Status> {
        self.check_admin()?;
        let is_due = self
            .shared
            .meta
            .turn
            .try_lock()
            .is_ok_and(|last| self.shared.env().now().since(last.began) >= POLL_INTERVAL);
        if is_due && let Ok(call) = self.begin(None) {
            let _ = call.with_meta(|_| Ok(())).await;
        }
        Ok(())
    }
}

impl Call {
    /// Runs `work` on the current state, and commits its changes. It may run several times.
    pub(crate) async fn with_meta<T>(
        &self,
        mut work: impl FnMut(&mut Draft<'_>) -> Result<T, Status>,
    ) -> Result<T, Status> {
        let mut result = None;
        Box::pin(self.transact(&mut |draft| work(draft).map(|it| result = Some(it)))).await?;
        Ok(result.expect("invariant: the work has run"))
    }

    async fn transact(
        &self,
        work: &mut dyn FnMut(&mut Draft<'_>) -> Result<(), Status>,
    ) -> Result<(), Status> {
        let (meta, env) = (&self.shared().meta, self.shared().env());
        let arrived = env.now();
        let mut last = env
            .within(self.options.deadline, meta.turn.lock())
            .await
            .ok_or_else(|| Status::unavailable("etcdserver: request timed out"))?;
        // Requests that have waited together share an update.
        let mut shared = last.reached.filter(|_| last.began > arrived);
        loop {
            let now = match shared.take() {
                Some(now) => now,
                None => {
                    *last = Update { began: env.now(), reached: None };
                    *last.reached.insert(self.catch_up().await?)
                }
            };
            let (request, is_expiry) = {
                let state = meta.state.read();
                let mut draft = Draft::new(&state, now, self.client.etcd_header(0));
                let is_expiry = draft.expire();
                if !is_expiry {
                    work(&mut draft)?;
                }
                let Some(change) = draft.finish()? else { return Ok(()) };
                (transaction(&change, state.next_change().first_kept), is_expiry)
            };
            last.reached = None;
            match self.service().txn_once(request, &self.internal()).await {
                Ok(outcome) if outcome.succeeded && !is_expiry => return Ok(()),
                Err(error) if error.code != troupe_types::Code::WriteConflict => {
                    return Err(error.into());
                }
                Ok(_) | Err(_) => {}
            }
        }
    }

    fn internal(&self) -> CallOptions {
        CallOptions {
            caller: Caller::Trusted,
            memory: self.service().memory().own_share(),
            ..self.options.clone()
        }
    }

    /// Brings the copy up to a fresh timestamp, which it returns.
    async fn catch_up(&self) -> Result<Timestamp, Status> {
        let (copy, now) =
            (&self.shared().meta.state, self.service().timestamp(&self.options).await?);
        let next = copy.read().next_change().number;
        let log: Vec<Change> = self.read_table("log", &next.to_be_bytes(), now).await?;
        let mut reloaded = None;
        if log.first().is_some_and(|first| first.number != next) {
            let state = reloaded.insert(State::default());
            self.read_table("key", b"", now)
                .await?
                .into_iter()
                .for_each(|record| state.insert(record));
            state.leases.extend(
                self.read_table("lease", b"", now).await?.into_iter().map(|it: Lease| (it.id, it)),
            );
        }
        let mut state = copy.write();
        if let Some(reloaded) = reloaded {
            *state = reloaded;
        }
        log.into_iter().for_each(|change| state.apply(change));
        Ok(now)
    }

    async fn read_table<M: Message + Default>(
        &self,
        table: &str,
        from: &[u8],
        ts: Timestamp,
    ) -> Result<Vec<M>, Status> {
        let (mut all, mut left) =
            (Vec::new(), Some(KeyRange::new(row(table, from), prefix_end(&row(table, b"")))));
        while let Some(range) = left {
            let page = self.service().txn_scan(range, PAGE, Some(ts), &self.internal()).await?;
            for row in page.rows {
                all.push(
                    M::decode(&row.value[..])
                        .map_err(|error| Status::data_loss(error.to_string()))?,
                );
            }
            left = page.rest;
        }
        Ok(all)
    }
}
