//! The list-append workload, using one-shot transactions.
use super::draw::Draw;
use super::reads::Seen;
use super::{CallOutcome, TxnClients, Values, fate_of, key};
use crate::sim::checkers::txn::book::{ListEnd, ListId};
use crate::workload::txn::{Fate, Level, ListStep, ListTxn};
use bytes::Bytes;
use std::collections::BTreeMap;
use troupe_types::txn::TxnRow;
use troupe_types::txn::session::{
    Comparison, Condition, Idempotency, OneShot, OneShotOutcome, TxnCompare, TxnIsolation, TxnMode,
    TxnOp, TxnOpResult, TxnSettings,
};
use troupe_types::{Key, NodeId, Timestamp};

/// Encodes a list, padded with leading zeros to `least` bytes.
fn to_bytes(list: &[u64], least: usize) -> Bytes {
    let numbers: Vec<String> = list.iter().map(ToString::to_string).collect();
    let numbers = numbers.join(",");
    let zeros = "0".repeat(least.saturating_sub(numbers.len()));
    Bytes::from(zeros + &numbers)
}

pub(super) fn from_bytes(value: &[u8]) -> Vec<u64> {
    let text = std::str::from_utf8(value).expect("a client's list");
    text.split(',').map(|number| number.parse().expect("a client's number")).collect()
}

/// Decodes a list. A missing row is an empty list.
pub(super) fn list_of(row: Option<&TxnRow>) -> Vec<u64> {
    row.map(|row| from_bytes(&row.value)).unwrap_or_default()
}

pub(super) fn list_key(number: u32) -> Key {
    key("list", number)
}

/// The plan for a one-shot transaction. Lists are identified by number.
struct Order {
    /// Lists to read and append to, with the values to append.
    appends: Vec<(u32, u64)>,
    /// Lists that are only read.
    reads: Vec<u32>,
    /// Previous contents of the lists being appended to.
    before: BTreeMap<u32, Vec<u64>>,
    request: OneShot,
    level: Level,
}

impl TxnClients {
    /// Encodes `list` with this world's padding.
    pub(super) fn list_value(&self, list: &[u64]) -> Bytes {
        to_bytes(list, self.world.plan.list_bytes())
    }

    pub(super) async fn list_step(&self, draw: &mut Draw, values: &mut Values) {
        match draw.below(100) {
            0..8 => self.read_newest(draw, values.client).await,
            8..30 => {
                self.read_lists(draw, values.client).await;
            }
            30..38 => self.audit(draw, values.client).await,
            38..75 => self.append_once(draw, values).await,
            _ => self.append_in_session(draw, values).await,
        }
    }

    pub(super) fn list_txn(&self, client: u32, level: Level, steps: Vec<ListStep>) -> ListId {
        self.book.borrow_mut().begin(ListTxn::begun(client, level, steps))
    }

    pub(super) fn end_list(&self, node: NodeId, id: ListId, fate: Fate, end: ListEnd) {
        let mut book = self.book.borrow_mut();
        let txn = book.end(id, fate, end);
        self.world.log.note(node, format_args!("{txn}"));
    }

    /// Reads the latest version of one list, without a timestamp.
    async fn read_newest(&self, draw: &mut Draw, client: u32) {
        let list = draw.some(1, self.mix.lists)[0];
        let node = self.node(draw);
        let id = self.list_txn(client, Level::Latest, Vec::new());
        match self.newest(node, draw, list_key(list)).await {
            CallOutcome::Answer(row) => {
                let steps = Some(vec![ListStep::Read(list, list_of(row.as_ref()))]);
                self.end_list(node, id, Fate::Committed, ListEnd { steps, ..ListEnd::default() });
            }
            CallOutcome::Refused(error) => {
                let _ = fate_of(&error);
                self.end_list(node, id, Fate::Failed, ListEnd::default());
            }
            CallOutcome::Lost => self.end_list(node, id, Fate::Failed, ListEnd::default()),
        }
    }

    /// Reads several lists from one snapshot.
    async fn read_lists(&self, draw: &mut Draw, client: u32) {
        let count = draw.one_of(&[1, 2, self.mix.lists]);
        let lists = draw.some(count, self.mix.lists);
        let _ = self.snapshot_lists(draw, client, &lists).await;
    }

    pub(super) async fn snapshot_lists(
        &self,
        draw: &mut Draw,
        client: u32,
        lists: &[u32],
    ) -> Option<Seen> {
        let id = self.list_txn(client, Level::Snapshot, Vec::new());
        let keys: Vec<Key> = lists.iter().map(|list| list_key(*list)).collect();
        let (node, seen) = self.snapshot(draw, &keys).await;
        self.saw_lists(node, id, lists, seen.as_ref());
        seen
    }

    pub(super) fn saw_lists(&self, node: NodeId, id: ListId, lists: &[u32], seen: Option<&Seen>) {
        let Some(seen) = seen else {
            self.end_list(node, id, Fate::Failed, ListEnd::default());
            return;
        };
        let read = |list: &u32| ListStep::Read(*list, list_of(seen.rows.get(&list_key(*list))));
        let steps = Some(lists.iter().map(read).collect());
        self.book.borrow_mut().relevel(id, seen.level);
        let end = ListEnd { steps, read_ts: Some(seen.read_ts), commit_ts: None };
        self.end_list(node, id, Fate::Committed, end);
    }

    /// Appends to lists if they are unchanged since a preceding read; otherwise reads them.
    async fn append_once(&self, draw: &mut Draw, values: &mut Values) {
        let count = draw.one_of(&[1, 2, 2, 3]);
        let lists = draw.some(count, self.mix.lists);
        let Some(before) = self.snapshot_lists(draw, values.client, &lists).await else { return };
        let mut order = self.order(draw, values, &lists, &before);
        let appends = order.appends.iter().map(|(list, value)| ListStep::Append(*list, *value));
        let id = self.list_txn(values.client, order.level, appends.collect());
        let node = self.node(draw);
        let (fate, outcome) = if self.should_strand() {
            // This client never retries.
            order.request.idempotency = None;
            self.send_stranded(node, order.request.clone()).await
        } else {
            self.send(draw, &order.request).await
        };
        let end = outcome.map_or_else(ListEnd::default, |outcome| order.end(outcome));
        self.end_list(node, id, fate, end);
    }

    fn order(&self, draw: &mut Draw, values: &mut Values, lists: &[u32], seen: &Seen) -> Order {
        let split = 1 + usize::try_from(draw.below(lists.len() as u64)).unwrap();
        let (written, reads) = lists.split_at(split);
        let appends: Vec<(u32, u64)> = written.iter().map(|l| (*l, values.next())).collect();
        let settings = self.settings(draw);
        let pessimistic = settings.mode == TxnMode::Pessimistic;
        // A pessimistic transaction does not mix locking and non-locking reads.
        let for_update = pessimistic || draw.percent(30);
        let is_serializable = settings.isolation == TxnIsolation::Serializable || for_update;
        let row = |list: u32| seen.rows.get(&list_key(list));
        let condition = |list: &u32| TxnCompare {
            key: list_key(*list),
            condition: Condition::Version(
                Comparison::Eq,
                row(*list).map_or(Timestamp::ZERO, |row| row.commit_ts),
            ),
        };
        let get = |list: &u32| TxnOp::Get { key: list_key(*list), for_update, keys_only: false };
        let put = |(list, value): &(u32, u64)| TxnOp::Put {
            key: list_key(*list),
            value: self.list_value(&[list_of(row(*list)), vec![*value]].concat()),
            ttl_ms: None,
        };
        let own = |(list, _): &(u32, u64)| get(list);
        let then: Vec<TxnOp> = reads.iter().map(get).chain(appends.iter().map(put)).collect();
        let idempotency = draw.percent(40).then(|| Idempotency {
            key: format!("append-{}", appends[0].1),
            fingerprint: appends[0].1,
        });
        Order {
            before: written.iter().map(|list| (*list, list_of(row(*list)))).collect(),
            reads: reads.to_vec(),
            request: OneShot {
                conditions: written.iter().map(condition).collect(),
                then: then.into_iter().chain(appends.iter().map(own)).collect(),
                otherwise: written.iter().map(get).collect(),
                settings,
                idempotency,
            },
            level: if is_serializable { Level::Serializable } else { Level::Snapshot },
            appends,
        }
    }
}

fn read_by(list: u32, result: &TxnOpResult) -> ListStep {
    match result {
        TxnOpResult::Value(row) => ListStep::Read(list, list_of(row.as_ref())),
        other => panic!("unexpected read result: {other:?}"),
    }
}

impl Order {
    fn end(&self, outcome: OneShotOutcome) -> ListEnd {
        let commit_ts = outcome.commit_ts;
        let results = &outcome.results;
        if outcome.succeeded {
            // The conditions held, so the lists were unchanged.
            let known = self.before.iter().map(|(list, old)| ListStep::Read(*list, old.clone()));
            let read = self.reads.iter().zip(results).map(|(list, result)| read_by(*list, result));
            let appended = self.appends.iter().map(|(list, v)| ListStep::Append(*list, *v));
            let own = results[self.reads.len() + self.appends.len()..].iter();
            let seen = self.appends.iter().zip(own).map(|((list, _), own)| read_by(*list, own));
            let steps = known.chain(read).chain(appended).chain(seen).collect();
            return ListEnd { steps: Some(steps), read_ts: None, commit_ts: Some(commit_ts) };
        }
        let lists = self.appends.iter().map(|(list, _)| *list);
        let steps = lists.zip(results).map(|(list, result)| read_by(list, result)).collect();
        let OneShot { idempotency, settings: TxnSettings { mode, .. }, .. } = &self.request;
        // The only possible write was the idempotency record. Without one, the returned timestamp
        // is that of the snapshot, unless the reads took locks.
        let (read_ts, commit_ts) = match (idempotency, mode) {
            (Some(_), _) => (None, Some(commit_ts)),
            (None, TxnMode::Optimistic) => (Some(commit_ts), None),
            (None, TxnMode::Pessimistic) => (None, None),
        };
        ListEnd { steps: Some(steps), read_ts, commit_ts }
    }
}
