//! Keeps etcd's state in transactional rows that clients cannot reach.
//!
//! A request first reads the new end of the log into this node's copy, at a fresh timestamp, so
//! reads are linearizable. A change commits only if the row `head` still names the change before it;
//! otherwise the request starts over. If the outcome is unknown, the copy learns it from the log.
//!
//! A port with a keyspace of its own has an etcd of its own. TiDB's keys in etcd have fixed names, so
//! two databases would otherwise elect one owner for their schema changes.
use super::Draft;
use super::state::State;
use super::wake::{Announcements, Checked, announce};
use crate::call::{Call, Client};
use crate::pd::EnabledKeyspaces;
use crate::proto::etcdserverpb::ResponseHeader;
use crate::proto::troupe::meta::{Change, Lease};
use bytes::Bytes;
use parking_lot::RwLock;
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{Mutex, watch};
use tonic::Status;
use troupe_actors::client::access::Caller;
use troupe_actors::client::kv_service::{CallOptions, ScanOptions};
use troupe_types::key::{COORDINATOR_KEYSPACE, ETCD_ROWS, prefix_end, txn_key};
use troupe_types::txn::session::{Comparison, Condition, OneShot, TxnCompare, TxnOp};
use troupe_types::{Key, KeyRange, Moment, Timestamp};

const PAGE: ScanOptions =
    ScanOptions { limit: 1024, max_bytes: 1 << 20, reverse: false, keys_only: false };

/// What a node knows of every etcd.
#[derive(Default)]
pub(crate) struct MetaStore {
    /// By the keyspace of the port.
    copies: parking_lot::Mutex<BTreeMap<u32, Arc<MetaCopy>>>,
    pub(super) announcements: Announcements,
    pub(crate) enabled_keyspaces: EnabledKeyspaces,
}

impl MetaStore {
    pub(super) fn copy(&self, keyspace: u32) -> Arc<MetaCopy> {
        let empty = || Arc::new(MetaCopy { keyspace, ..Default::default() });
        self.copies.lock().entry(keyspace).or_insert_with(empty).clone()
    }
}

/// This node's copy of one etcd.
#[derive(Default)]
pub(super) struct MetaCopy {
    pub(super) keyspace: u32,
    pub(super) state: RwLock<State>,
    /// The revision of `state`. Watchers wait on it.
    pub(super) revision: watch::Sender<i64>,
    pub(super) checked: Checked,
    /// Held by the one request that may update `state`.
    turn: Mutex<Update>,
}

/// The last attempt to update the copy.
#[derive(Default)]
struct Update {
    began: Moment,
    reached: Option<Timestamp>,
}

impl MetaCopy {
    fn row(&self, table: &str, name: &[u8]) -> Key {
        let table = match self.keyspace {
            0 => format!("{table}/"),
            keyspace => format!("{keyspace}/{table}/"),
        };
        txn_key(COORDINATOR_KEYSPACE, &[ETCD_ROWS, table.as_bytes(), name].concat())
    }

    /// Applies committed changes, to a `reloaded` state if there is one. Returns whether there are new events.
    fn apply(&self, reloaded: Option<State>, log: Vec<Change>) -> bool {
        let mut state = self.state.write();
        if let Some(reloaded) = reloaded {
            *state = reloaded;
        }
        log.into_iter().for_each(|change| state.apply(change));
        let new = state.next_change().revision;
        self.revision.send_if_modified(|it| std::mem::replace(it, new) != new)
    }
}

/// Returns the transaction that appends `change` to a log that starts at `first_kept`.
fn transaction(copy: &MetaCopy, change: &Change, first_kept: u64) -> OneShot {
    let row = |table: &str, name: &[u8]| copy.row(table, name);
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
}

impl Call {
    /// Runs `work` on the current state of the caller's etcd, and commits its changes. It may run several times.
    pub(crate) async fn with_meta<T>(
        &self,
        work: impl FnMut(&mut Draft<'_>) -> Result<T, Status>,
    ) -> Result<T, Status> {
        self.with_meta_of(self.view().1, work).await
    }

    /// Like [`Self::with_meta`], for the etcd of the ports that have `keyspace`.
    pub(crate) async fn with_meta_of<T>(
        &self,
        keyspace: u32,
        mut work: impl FnMut(&mut Draft<'_>) -> Result<T, Status>,
    ) -> Result<T, Status> {
        let (copy, mut result) = (self.shared().meta.copy(keyspace), None);
        Box::pin(self.transact(&copy, &mut |draft| work(draft).map(|it| result = Some(it))))
            .await?;
        Ok(result.expect("invariant: the work has run"))
    }

    async fn transact(
        &self,
        copy: &MetaCopy,
        work: &mut dyn FnMut(&mut Draft<'_>) -> Result<(), Status>,
    ) -> Result<(), Status> {
        let env = self.shared().env();
        let arrived = env.now();
        let mut last = env
            .within(self.options.deadline, copy.turn.lock())
            .await
            .ok_or_else(|| Status::unavailable("etcdserver: request timed out"))?;
        // Requests that have waited together share an update.
        let mut shared = last.reached.filter(|_| last.began > arrived);
        loop {
            let now = match shared.take() {
                Some(now) => now,
                None => {
                    *last = Update { began: env.now(), reached: None };
                    *last.reached.insert(self.catch_up(copy).await?)
                }
            };
            let (request, change, is_expiry) = {
                let state = copy.state.read();
                let mut draft = Draft::new(&state, now, self.client.etcd_header(0));
                let is_expiry = draft.expire();
                if !is_expiry {
                    work(&mut draft)?;
                }
                let Some(change) = draft.finish()? else { return Ok(()) };
                (transaction(copy, &change, state.next_change().first_kept), change, is_expiry)
            };
            last.reached = None;
            // A request that has queued has little time left. A commit that stops half way can leave
            // `head` locked, and the requests behind it would then run out of time too.
            let deadline = env.now().after(self.shared().parts.config.limits.deadline_default);
            let options =
                CallOptions { deadline: deadline.max(self.options.deadline), ..self.internal() };
            match self.service().txn_once(request, &options).await {
                Ok(outcome) if outcome.succeeded => {
                    if copy.apply(None, vec![change]) {
                        announce(&self.client.shared);
                    }
                    if !is_expiry {
                        return Ok(());
                    }
                }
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
    async fn catch_up(&self, copy: &MetaCopy) -> Result<Timestamp, Status> {
        let now = self.service().timestamp(&self.options).await?;
        let next = copy.state.read().next_change().number;
        let log: Vec<Change> = self.read_table(copy, "log", &next.to_be_bytes(), now).await?;
        let mut reloaded = None;
        if log.first().is_some_and(|first| first.number != next) {
            let state = reloaded.insert(State::default());
            self.read_table(copy, "key", b"", now)
                .await?
                .into_iter()
                .for_each(|record| state.insert(record));
            state.leases.extend(
                self.read_table(copy, "lease", b"", now)
                    .await?
                    .into_iter()
                    .map(|it: Lease| (it.id, it)),
            );
        }
        copy.apply(reloaded, log);
        Ok(now)
    }

    async fn read_table<M: Message + Default>(
        &self,
        copy: &MetaCopy,
        table: &str,
        from: &[u8],
        ts: Timestamp,
    ) -> Result<Vec<M>, Status> {
        let (mut all, mut left) = (
            Vec::new(),
            Some(KeyRange::new(copy.row(table, from), prefix_end(&copy.row(table, b"")))),
        );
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
