//! Keeps etcd's state in transactional rows that clients cannot reach.
//!
//! | table | rows |
//! |---|---|
//! | `key`, `lease` | the current state |
//! | `log` | the recent changes, by number |
//! | `head` | the number of the last change. A commit checks it, so the changes form one sequence |
//! | `log_queue` | a [`Ticket`] for each node that waits to commit. One scan reads it with the end of `log` |
use super::state::{State, capacity};
use crate::proto::mvccpb::KeyValue;
use crate::proto::troupe::meta::{Change, Lease};
use bytes::Bytes;
use prost::Message;
use tonic::Status;
use troupe_actors::client::kv_service::{CallOptions, KvService, ScanOptions};
use troupe_types::key::{COORDINATOR_KEYSPACE, ETCD_ROWS, prefix_end, txn_key};
use troupe_types::txn::TxnRow;
use troupe_types::txn::session::{Comparison, Condition, OneShot, TxnCompare, TxnOp};
use troupe_types::{Code, Key, KeyRange, NodeId, Timestamp};

const PAGE: ScanOptions =
    ScanOptions { limit: 1024, max_bytes: 1 << 20, reverse: false, keys_only: false };
/// How long a node that has died holds up the queue.
pub(super) const TICKET_TTL_MS: u64 = 3000;

/// A node's place in the queue.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket {
    pub(super) since: Timestamp,
    pub(super) renewed: Timestamp,
    pub(super) is_own: bool,
}

/// What a copy lacks.
pub(super) struct News {
    /// The fresh timestamp at which it was read.
    pub(super) now: Timestamp,
    pub(super) log: Vec<Change>,
    /// Oldest first.
    pub(super) queue: Vec<Ticket>,
}

/// The rows of one etcd, as one node uses them.
pub(super) struct Rows {
    pub(super) service: KvService,
    pub(super) options: CallOptions,
    pub(super) keyspace: u32,
    pub(super) node: NodeId,
}

fn decode<M: Message + Default>(row: &TxnRow) -> Result<M, Status> {
    M::decode(&row.value[..]).map_err(|error| Status::data_loss(error.to_string()))
}

/// Returns the key of a row in the etcd of the ports that have `keyspace`.
pub(super) fn key(keyspace: u32, table: &str, name: &[u8]) -> Key {
    let table = match keyspace {
        0 => format!("{table}/"),
        keyspace => format!("{keyspace}/{table}/"),
    };
    txn_key(COORDINATOR_KEYSPACE, &[ETCD_ROWS, table.as_bytes(), name].concat())
}

impl Rows {
    fn key(&self, table: &str, name: &[u8]) -> Key {
        key(self.keyspace, table, name)
    }

    fn own_ticket(&self) -> Key {
        self.key("log_queue", &self.node.get().to_be_bytes())
    }

    /// Reads what a copy lacks, if its next change has the number `next`. Returns `None` if the log does not
    /// have that change. The copy must then be [loaded](Self::load).
    pub(super) async fn read(&self, next: u64) -> Result<Option<News>, Status> {
        let (start, tickets) = (self.key("log", &next.to_be_bytes()), self.key("log_queue", b""));
        // A scan that takes its own timestamp needs only one trip to a far leader.
        let range = KeyRange::new(start.clone(), prefix_end(&tickets));
        let first = self.service.txn_scan(range, PAGE, None, &self.options).await?;
        let (now, mut rows) = (first.read_ts, first.rows);
        if rows.first().is_some_and(|it| it.key != start && it.key < tickets) {
            return Ok(None);
        }
        if let Some(rest) = first.rest {
            rows.extend(self.scan(rest, now).await?);
        }
        let mut news = News { now, log: Vec::new(), queue: Vec::new() };
        for row in rows {
            if row.key < tickets {
                news.log.push(decode(&row)?);
            } else {
                let (since, is_own) = (Timestamp(decode(&row)?), row.key == self.own_ticket());
                news.queue.push(Ticket { since, renewed: row.commit_ts, is_own });
            }
        }
        news.queue.sort();
        Ok(Some(news))
    }

    /// Returns the whole current state.
    pub(super) async fn load(&self) -> Result<State, Status> {
        let (ts, mut state) = (self.service.timestamp(&self.options).await?, State::default());
        self.records(b"", ts).await?.into_iter().for_each(|record| state.insert(record));
        for row in self.scan(KeyRange::prefix(&self.key("lease", b"")), ts).await? {
            let lease: Lease = decode(&row)?;
            state.leases.insert(lease.id, lease);
        }
        for row in self.scan(KeyRange::prefix(&self.key("log", b"")), ts).await? {
            state.apply(&decode(&row)?);
        }
        Ok(state)
    }

    pub(super) async fn records(
        &self,
        prefix: &[u8],
        ts: Timestamp,
    ) -> Result<Vec<KeyValue>, Status> {
        let range = KeyRange::prefix(&self.key("key", prefix));
        self.scan(range, ts).await?.into_iter().map(|row| decode(&row)).collect()
    }

    /// Returns the limit on the size of the state.
    pub(super) fn capacity(&self) -> usize {
        capacity(self.service.cluster_version())
    }

    async fn scan(&self, range: KeyRange, ts: Timestamp) -> Result<Vec<TxnRow>, Status> {
        let (mut rows, mut left) = (Vec::new(), Some(range));
        while let Some(range) = left {
            let page = self.service.txn_scan(range, PAGE, Some(ts), &self.options).await?;
            rows.extend(page.rows);
            left = page.rest;
        }
        Ok(rows)
    }

    /// Appends `changes` to a log that the empty change `next` could follow, and gives back this
    /// node's ticket. Returns false, with no effect, if another node has appended first.
    pub(super) async fn append(
        &self,
        next: &Change,
        changes: &[Change],
        has_ticket: bool,
    ) -> Result<bool, Status> {
        let mut then = Vec::from_iter(has_ticket.then(|| TxnOp::Delete { key: self.own_ticket() }));
        let mut set = |table: &str, name: &[u8], value: Option<Vec<u8>>| {
            let key = self.key(table, name);
            then.push(match value {
                Some(value) => TxnOp::Put { key, value: value.into(), ttl_ms: None },
                None => TxnOp::Delete { key },
            });
        };
        for change in changes {
            set("log", &change.number.to_be_bytes(), Some(change.entry().encode_to_vec()));
            for event in &change.events {
                set("key", event.key(), event.after().map(Message::encode_to_vec));
            }
            for it in &change.leases {
                set("lease", &it.id.to_be_bytes(), (it.ttl > 0).then(|| it.encode_to_vec()));
            }
        }
        if let Some(last) = changes.last() {
            set("head", b"", Some(last.number.to_be_bytes().into()));
            (next.first_kept..last.first_kept).for_each(|old| set("log", &old.to_be_bytes(), None));
        }
        let condition = match next.number - 1 {
            0 => Condition::Exists(false),
            last => Condition::Value(Comparison::Eq, Bytes::copy_from_slice(&last.to_be_bytes())),
        };
        let conditions = vec![TxnCompare { key: self.key("head", b""), condition }];
        let request = OneShot { conditions, then, ..OneShot::default() };
        match self.service.txn_once(request, &self.options).await {
            Ok(outcome) => Ok(outcome.succeeded),
            Err(error) if error.code == Code::WriteConflict => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Takes or renews this node's ticket.
    pub(super) async fn queue_up(&self, since: Timestamp) -> Result<(), Status> {
        let (key, value) = (self.own_ticket(), since.get().encode_to_vec().into());
        let then = vec![TxnOp::Put { key, value, ttl_ms: Some(TICKET_TTL_MS) }];
        self.service.txn_once(OneShot { then, ..OneShot::default() }, &self.options).await?;
        Ok(())
    }
}
