//! Snapshot reads: current or historical, from leaders or followers, and by key, by scan or inside
//! a transaction.
use super::draw::Draw;
use super::{CallOutcome, TxnClients};
use crate::sim::net::millis;
use crate::workload::txn::Level;
use std::collections::BTreeMap;
use troupe_actors::client::kv_service::{
    CallOptions, KvService, ScanOptions, ServiceError, Staleness,
};
use troupe_types::request::Consistency;
use troupe_types::txn::TxnRow;
use troupe_types::txn::session::{OneShot, TxnOp, TxnOpResult, TxnSettings};
use troupe_types::{Key, KeyRange, NodeId, Timestamp};

/// The rows of a snapshot, with its timestamp and isolation level.
pub(super) struct Seen {
    pub(super) rows: BTreeMap<Key, TxnRow>,
    pub(super) read_ts: Timestamp,
    pub(super) level: Level,
}

impl Seen {
    /// Returns the snapshot's timestamp, unless the read was historical.
    pub(super) fn newest_ts(&self) -> Option<Timestamp> {
        (self.level != Level::Past).then_some(self.read_ts)
    }
}

/// How a snapshot is read.
#[derive(Clone, Copy, Debug)]
pub(super) enum ReadMethod {
    /// A batch get.
    Keys,
    /// A paginated scan from the first key to the last.
    Scan { limit: u32, reverse: bool },
    /// A read-only transaction.
    Once,
}

impl TxnClients {
    /// Reads a snapshot of `keys` using a random node and method.
    pub(super) async fn snapshot(&self, draw: &mut Draw, keys: &[Key]) -> (NodeId, Option<Seen>) {
        let way = match draw.below(10) {
            0..5 => ReadMethod::Keys,
            5..8 => {
                ReadMethod::Scan { limit: draw.one_of(&[2, 5, 100]), reverse: draw.percent(50) }
            }
            _ => ReadMethod::Once,
        };
        if self.world.plan.balances && draw.percent(20) {
            let node = self.node(draw);
            return (node, self.stale_snapshot(node, draw, keys, way).await);
        }
        let at = match draw.percent(15) {
            true => self.past(draw),
            false => None,
        };
        let node = self.node(draw);
        (node, self.snapshot_by(node, draw, keys, (way, at)).await)
    }

    /// Reads a stale snapshot, and checks that the leaders show the same at its timestamp.
    async fn stale_snapshot(
        &self,
        node: NodeId,
        draw: &mut Draw,
        keys: &[Key],
        way: ReadMethod,
    ) -> Option<Seen> {
        let bound = Staleness::AtMost(draw.ms(500, 5_000));
        let call = async |service: KvService, options: CallOptions| {
            let read = async |at, options| match way {
                ReadMethod::Scan { limit, reverse } => {
                    by_scan(service.clone(), options, keys.to_vec(), (limit, reverse), Some(at))
                        .await
                }
                ReadMethod::Keys | ReadMethod::Once => {
                    by_keys(service.clone(), options, keys.to_vec(), Some(at)).await
                }
            };
            service.read_stale(bound, &options, read).await
        };
        let ((rows, _), read_ts) = self.through(node, draw, call).await.answer()?;
        let again = |service, options| by_keys(service, options, keys.to_vec(), Some(read_ts));
        let patience = (millis(2_000), millis(5_000));
        if let Some((truth, _)) =
            self.call(self.node(draw), patience, Consistency::Leader, again).await.answer()
        {
            assert_eq!(
                rows, truth,
                "a stale read at {read_ts} through node {node} sees every commit up to then"
            );
            self.stale_reads.set(self.stale_reads.get() + 1);
        }
        // An older snapshot may be from before the accounts were opened.
        let first = self.book.borrow().stamps().iter().find_map(|one| one.read_ts)?;
        (first.max(self.opened.get()) <= read_ts).then_some(Seen {
            rows,
            read_ts,
            level: Level::Past,
        })
    }

    /// Returns the timestamp of a random recent read.
    fn past(&self, draw: &mut Draw) -> Option<Timestamp> {
        const RECENT: usize = 60;
        let book = self.book.borrow();
        let known = book.stamps();
        let recent = &known[known.len().saturating_sub(RECENT)..];
        let mut all: Vec<Timestamp> = recent.iter().filter_map(|one| one.read_ts).collect();
        // A local timestamp for other keys may be from before the accounts were opened.
        all.retain(|ts| *ts >= self.opened.get());
        (!all.is_empty()).then(|| draw.one_of(&all))
    }

    pub(super) async fn snapshot_by(
        &self,
        node: NodeId,
        draw: &mut Draw,
        keys: &[Key],
        (way, at): (ReadMethod, Option<Timestamp>),
    ) -> Option<Seen> {
        let level = if at.is_some() { Level::Past } else { Level::Snapshot };
        let seen = |(rows, read_ts)| Seen { rows, read_ts, level };
        let keys = keys.to_vec();
        let heard = match way {
            ReadMethod::Once if at.is_none() => {
                let call = |service, options| by_once(service, options, keys);
                self.through(node, draw, call).await
            }
            ReadMethod::Scan { limit, reverse } => {
                let call = |service, options| by_scan(service, options, keys, (limit, reverse), at);
                self.through(node, draw, call).await
            }
            ReadMethod::Keys | ReadMethod::Once => {
                let call = |service, options| by_keys(service, options, keys, at);
                self.through(node, draw, call).await
            }
        };
        heard.answer().map(seen)
    }

    /// Reads the latest value of one key, without a timestamp.
    pub(super) async fn newest(
        &self,
        node: NodeId,
        draw: &mut Draw,
        key: Key,
    ) -> CallOutcome<Option<TxnRow>> {
        let call = |service: KvService, options: CallOptions| async move {
            service.txn_get(key, None, &options).await.map(|(row, _)| row)
        };
        self.through(node, draw, call).await
    }
}

type Rows = BTreeMap<Key, TxnRow>;

fn by_key(rows: impl IntoIterator<Item = TxnRow>) -> Rows {
    rows.into_iter().map(|row| (row.key.clone(), row)).collect()
}

async fn by_keys(
    service: KvService,
    options: CallOptions,
    keys: Vec<Key>,
    at: Option<Timestamp>,
) -> Result<(Rows, Timestamp), ServiceError> {
    let (rows, read_ts) = service.txn_batch_get(keys, at, &options).await?;
    Ok((by_key(rows.into_iter().flatten()), read_ts))
}

async fn by_scan(
    service: KvService,
    options: CallOptions,
    keys: Vec<Key>,
    (limit, reverse): (u32, bool),
    at: Option<Timestamp>,
) -> Result<(Rows, Timestamp), ServiceError> {
    let (first, last) = (keys.iter().min().unwrap(), keys.iter().max().unwrap());
    let mut left = Some(KeyRange::new(first.clone(), troupe_types::key::successor(last)));
    let (mut rows, mut at) = (Rows::new(), at);
    while let Some(range) = left {
        let scan = ScanOptions { limit, max_bytes: 1 << 20, reverse, keys_only: false };
        let page = service.txn_scan(range, scan, at, &options).await?;
        at = Some(page.read_ts);
        rows.extend(by_key(page.rows));
        left = page.rest;
    }
    rows.retain(|key, _| keys.contains(key));
    Ok((rows, at.unwrap()))
}

async fn by_once(
    service: KvService,
    options: CallOptions,
    keys: Vec<Key>,
) -> Result<(Rows, Timestamp), ServiceError> {
    let get = |key: Key| TxnOp::Get { key, for_update: false, keys_only: false };
    let then = keys.into_iter().map(get).collect();
    let settings = TxnSettings::default();
    let outcome =
        service.txn_once(OneShot { then, settings, ..OneShot::default() }, &options).await?;
    let rows = outcome.results.into_iter().filter_map(|result| match result {
        TxnOpResult::Value(row) => row,
        other => panic!("unexpected read result: {other:?}"),
    });
    Ok((by_key(rows), outcome.commit_ts))
}
