//! The format of log backups, and a model of their restore.
use super::pack::{Flush, Row, assign_regions, sort};
use super::unpack::Part;
use super::versions::{Content, Entry, Notes, condense};
use crate::proto::backup::{CompressionType, Metadata};
use crate::proto::import_sstpb::{KvMeta, RewriteRule};
use crate::proto::metapb::Region;
use crate::view::View;
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeMap;
use troupe_config::TikvApi;
use troupe_types::key::encode_ordered;
use troupe_types::txn::TxnRow;
use troupe_types::txn::session::{Condition, OneShot, TxnOp};
use troupe_types::{Key, Timestamp};

const VIEW: View = View { api: TikvApi::V1Txn, keyspace: 0 };
/// 2024-03-09, 16:00 UTC.
const TS: u64 = 1_710_000_000_000 << 18;

fn table_key(table: u8, rest: &str) -> Bytes {
    [&b"t\x80\0\0\0\0\0\0"[..], &[table], rest.as_bytes()].concat().into()
}

fn event(key: &[u8], ts: u64, value: &[u8]) -> Vec<u8> {
    let key = [&encode_ordered(key)[..], &(!ts).to_be_bytes()].concat();
    [&(key.len() as u32).to_le_bytes()[..], &key, &(value.len() as u32).to_le_bytes(), value]
        .concat()
}

#[test]
fn a_flush_has_a_part_for_each_table_region_and_family() {
    let row = |key, age, size: Option<usize>| {
        let value = size.map(|it| vec![b'v'; it].into());
        Row { key, ts: TS + age, value, region: 0 }
    };
    let mut rows = [
        row(table_key(7, "b"), 1, Some(255)),
        row(table_key(7, "a"), 2, Some(256)),
        row("mDB".into(), 3, Some(1)),
        row(table_key(7, "a"), 4, None),
        row(table_key(8, "a"), 5, Some(1)),
    ];
    sort(&mut rows);
    let region = |id, end_key| Region { id, end_key, ..Region::default() };
    let rest = assign_regions(&mut rows, [region(1, encode_ordered(&table_key(7, "b")))]);
    assert!(assign_regions(rest, [region(2, Bytes::new())]).is_empty());
    let flush = Flush { store: 9, ts: TS + 7, checkpoint: TS + 6, cipher: None };
    let [schema, tables, (name, metadata)] = flush.files(&rows).unwrap().try_into().unwrap();

    assert!(schema.0.starts_with(&format!("v1/20240309/16/9/schema-meta/{}-", TS + 3)));
    assert!(tables.0.starts_with(&format!("v1/20240309/16/9/{}-", TS + 1)));
    let times = [7, 1, 1, 5].map(|it| format!("{:016X}", TS + it)).join("-");
    assert_eq!(name, format!("v1/backupmeta/{times}.meta"));
    let groups = Metadata::decode(&metadata[..]).unwrap().file_groups;
    let parts = Vec::from_iter(groups.iter().flat_map(|it| &it.data_files_info));
    let summary = parts
        .iter()
        .map(|it| (it.is_meta, it.table_id, it.region_id, &*it.cf, it.min_ts - TS, it.max_ts - TS));
    assert_eq!(
        Vec::from_iter(summary),
        [
            (true, 0, 1, "write", 3, 3),
            (false, 7, 1, "default", 2, 2),
            (false, 7, 1, "write", 2, 4),
            (false, 7, 2, "write", 1, 1),
            (false, 8, 2, "write", 5, 5),
        ]
    );
    let mut plain = Vec::with_capacity(parts[2].length as usize);
    let packed = &tables.1[parts[2].range_offset as usize..][..parts[2].range_length as usize];
    zstd_safe::decompress(&mut plain, packed).unwrap();
    let record = |kind, age| {
        let mut record = vec![kind];
        prost::encoding::encode_varint(TS + age, &mut record);
        event(&table_key(7, "a"), TS + age, &record)
    };
    assert_eq!(plain, [record(b'D', 4), record(b'P', 2)].concat());
}

#[test]
fn a_part_yields_the_wanted_commits_under_their_new_keys() {
    let events = [
        event(&table_key(7, "a"), 9, b"P\x08v\x01x"),
        event(&table_key(7, "a"), 10, b"P\x05v\x01yS\x01"),
        event(&table_key(7, "a"), 11, b"R\x0bv\x01p"),
        event(&table_key(7, "b"), 12, b"L\x0bl\0\0\0\0\0\0\0\x01\x01"),
        event(&table_key(7, "b"), 13, b"P\x06R"),
        event(&table_key(7, "b"), 14, b""),
        event(&table_key(7, "a"), 20, b"D\x13"),
        event(&table_key(7, "b"), 21, b"D\x14"),
        event(&table_key(7, "c"), 15, b"D\x0e"),
    ];
    let frame = |plain: &Vec<u8>| {
        let mut packed = Vec::with_capacity(1000);
        zstd_safe::compress(&mut packed, plain, 1).unwrap();
        packed
    };
    let prefix = |table| encode_ordered(&table_key(table, "")).slice(..10);
    let rule =
        RewriteRule { old_key_prefix: prefix(7), new_key_prefix: prefix(8), ..Default::default() };
    let entry = |rest, ts, content| Entry { key: table_key(8, rest), ts, content };
    let expected = [
        entry("a", 10, Content::Whole(Some("y".into()))),
        entry("b", 13, Content::Reference(6)),
        entry("a", 20, Content::Whole(None)),
    ];
    for (compression, content) in [
        (CompressionType::Unknown, events.concat()),
        (CompressionType::Zstd, events.iter().flat_map(frame).collect()),
    ] {
        let meta = KvMeta {
            cf: "write".into(),
            start_ts: 10,
            restore_ts: 20,
            end_key: encode_ordered(&table_key(8, "c")),
            compression_type: compression.into(),
            sha256: ring::digest::digest(&ring::digest::SHA256, &events.concat())
                .as_ref()
                .to_vec()
                .into(),
            ..Default::default()
        };
        let open = |content: &[u8]| Part::open(content.into(), meta.clone(), rule.clone(), None);
        let mut entries = open(&content).unwrap().entries().unwrap();
        let one_by_one = std::iter::from_fn(|| entries.next_batch(1).unwrap().pop());
        assert_eq!(Vec::from_iter(one_by_one), expected);
        assert!((0..content.len()).all(|size| open(&content[..size]).is_err()));
    }
}

#[test]
fn a_batch_keeps_all_values_but_only_the_newest_commit() {
    let entry = |ts, content| Entry { key: "k".into(), ts, content };
    let value = |ts| entry(ts, Content::Value("v".into()));
    let mut values = vec![value(1), value(2), value(1)];
    condense(&mut values);
    assert_eq!(values, [value(2), value(1)]);
    let mut commits =
        Vec::from([(5, 1), (5, 2), (4, 3)].map(|(ts, it)| entry(ts, Content::Reference(it))));
    condense(&mut commits);
    assert_eq!(commits, [entry(5, Content::Reference(2))]);
}

/// Calls that each apply one entry. A call reads and plans in one step, and commits in another.
#[derive(Clone)]
struct Model {
    rows: BTreeMap<Key, TxnRow>,
    commits: u64,
    calls: Vec<(Entry, Option<OneShot>)>,
}

impl Model {
    fn step(&mut self, call: usize, is_checked: fn(&Condition) -> bool) {
        let (notes, (entry, planned)) = (Notes(VIEW), &mut self.calls[call]);
        let Some(txn) = planned.take() else {
            let needed = notes.needed(entry).and_then(|it| self.rows.get(&it));
            let txn = planned.insert(OneShot::default());
            return notes.plan(entry, self.rows.get(&notes.head(entry)), needed, txn);
        };
        let holds = txn.conditions.iter().filter(|it| is_checked(&it.condition)).all(|it| {
            let version = self.rows.get(&it.key).map_or(Timestamp::ZERO, |row| row.commit_ts);
            match it.condition {
                Condition::Version(_, expected) => version == expected,
                _ => version == Timestamp::ZERO,
            }
        });
        if !holds {
            return;
        }
        // The largest value fits in a transaction only once.
        let has_value = |op: &&TxnOp| matches!(op, TxnOp::Put { value, .. } if value == "new");
        assert!(txn.then.iter().filter(has_value).count() <= 1);
        self.calls.remove(call);
        self.commits += 1;
        for op in txn.then {
            let (key, commit_ts) = (op.written_key().unwrap().clone(), Timestamp(self.commits));
            match op {
                TxnOp::Put { value, .. } => self
                    .rows
                    .insert(key.clone(), TxnRow { key, value, commit_ts, expires_at: None }),
                _ => self.rows.remove(&key),
            };
        }
    }

    /// Returns whether all orders end with the value `new`, and with no key waiting. Two calls run at once.
    fn always_ends_well(&self, is_checked: fn(&Condition) -> bool) -> bool {
        if self.calls.is_empty() {
            let is_waiting = self.rows.keys().any(|it| it.starts_with(&Notes(VIEW).waiting()));
            let row = self.rows.get(&VIEW.stored("k".into()));
            return !is_waiting && row.is_some_and(|it| it.value == "new");
        }
        let running = self.calls.iter().filter(|it| it.1.is_some()).count();
        (0..self.calls.len()).filter(|it| running < 2 || self.calls[*it].1.is_some()).all(|call| {
            let mut next = self.clone();
            next.step(call, is_checked);
            next.always_ends_well(is_checked)
        })
    }
}

#[test]
fn entries_in_any_order_leave_the_newest_value_but_only_with_their_conditions() {
    // The newest commit has started first, as a pessimistic one may, and arrives twice.
    let histories = [
        [(1, Content::Value("new".into())), (3, Content::Whole(None)), (9, Content::Reference(1))],
        [
            (1, Content::Value("new".into())),
            (2, Content::Value("old".into())),
            (3, Content::Reference(2)),
        ],
    ];
    for history in histories {
        let entries = history.into_iter().chain([(9, Content::Reference(1))]);
        let calls = entries.map(|(ts, content)| (Entry { key: "k".into(), ts, content }, None));
        let model = Model { rows: BTreeMap::new(), commits: 0, calls: calls.collect() };
        assert!(model.always_ends_well(|_| true));
        assert!(!model.always_ends_well(|it| matches!(it, Condition::Version(..))));
        assert!(!model.always_ends_well(|it| matches!(it, Condition::Exists(_))));
    }
}
