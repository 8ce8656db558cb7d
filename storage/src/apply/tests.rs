//! Tests each command on its own and as part of a batch.
use super::*;
use crate::engine::counting::CountingSnapshot;
use crate::engine::memory::MemoryEngine;
use crate::engine::{Durability, KvEngine};
use proptest::prelude::*;
use std::cell::Cell;
use std::sync::atomic::Ordering;

const NOW: UnixMillis = UnixMillis(1_000);

fn set(value: &str) -> RawChange {
    RawChange::Put { value: Bytes::copy_from_slice(value.as_bytes()), expires_at: None }
}

fn write(key: &'static str, change: RawChange) -> WriteCommand {
    WriteCommand::RawWrite { changes: vec![(key.into(), change)] }
}

fn swap(key: &'static str, expect: RawExpectation, change: RawChange) -> WriteCommand {
    WriteCommand::RawCompareAndSwap { key: key.into(), expect, change, now: NOW, max_copied: 9 }
}

fn swapped(succeeded: bool, previous: Option<&'static str>) -> WriteReply {
    let found = previous.map_or(Found::Nothing, |value| Found::Value(value.into()));
    WriteReply::Swapped { succeeded, found }
}

/// Applies `commands` as one batch and writes it.
fn apply(engine: &MemoryEngine, commands: &[WriteCommand]) -> Vec<WriteReply> {
    let base = || engine.snapshot();
    let mut batch = ApplyBatch::new(&base);
    let replies = commands.iter().map(|command| batch.apply(command).unwrap()).collect();
    engine.write(batch.finish(), Durability::Buffered).unwrap();
    replies
}

fn stored(engine: &MemoryEngine, key: &str) -> Option<Bytes> {
    let stored = engine.get(Cf::Default, key.as_bytes()).unwrap();
    stored.map(|bytes| RawValue::decode(&bytes).unwrap().value)
}

#[test]
fn a_touch_keeps_the_value_and_does_not_resurrect_an_expired_one() {
    let engine = MemoryEngine::new();
    let put = |end| RawChange::Put { value: "v".into(), expires_at: Some(UnixMillis(end)) };
    let touch = swap("k", RawExpectation::Present, RawChange::Touch { expires_at: None });
    let end_of = || RawValue::end_of(&engine.get(Cf::Default, b"k").unwrap().unwrap());
    apply(&engine, &[write("k", put(2_000))]);
    let touched = WriteReply::Swapped { succeeded: true, found: Found::Hash(value_hash(b"v")) };
    assert_eq!(apply(&engine, std::slice::from_ref(&touch)), [touched]);
    assert_eq!((stored(&engine, "k"), end_of()), (Some("v".into()), None));
    apply(&engine, &[write("k", put(500))]);
    assert_eq!(apply(&engine, &[touch]), [swapped(false, None)]);
    assert_eq!(end_of(), Some(UnixMillis(500)));
    let of_nothing = swap("none", RawExpectation::Absent, RawChange::Touch { expires_at: None });
    assert_eq!(apply(&engine, &[of_nothing]), [swapped(false, None)]);
}

/// Regression test: 128 small conditional writes to one 6 MiB value copied 768 MiB into their
/// replies, on every replica.
#[test]
fn a_value_is_copied_only_if_its_command_allows_its_length() {
    let (engine, hash) = (MemoryEngine::new(), Found::Hash(value_hash(b"value")));
    let swap = |change, max_copied| WriteCommand::RawCompareAndSwap {
        key: "k".into(),
        expect: RawExpectation::Present,
        change,
        now: NOW,
        max_copied,
    };
    let touch = RawChange::Touch { expires_at: None };
    for (change, max_copied, succeeded, found) in [
        (set("value"), 0, true, hash.clone()),
        (set("other"), 4, false, Found::TooLong(5)),
        (RawChange::Delete, 4, false, Found::TooLong(5)),
        (touch.clone(), 4, false, Found::TooLong(5)),
        (touch, 5, true, hash),
        (set("value"), 5, true, Found::Value("value".into())),
    ] {
        apply(&engine, &[write("k", set("value"))]);
        let reply = apply(&engine, &[swap(change.clone(), max_copied)]);
        assert_eq!(reply, [WriteReply::Swapped { succeeded, found }], "{change:?} {max_copied}");
        assert_eq!(stored(&engine, "k"), Some("value".into()), "{change:?} {max_copied}");
    }
}

#[test]
fn a_swap_succeeds_only_if_its_expectation_holds() {
    use RawExpectation::{Absent, Equals, Hash, NotHash, Present};
    let hash = |value: &str| value_hash(value.as_bytes());
    for (expect, when_absent, when_old) in [
        (Absent, true, false),
        (Present, false, true),
        (Equals("old".into()), false, true),
        (Equals("other".into()), false, false),
        (Hash(hash("old")), false, true),
        (Hash(hash("other")), false, false),
        (NotHash(hash("old")), true, false),
        (NotHash(hash("other")), true, true),
    ] {
        let engine = MemoryEngine::new();
        let replies = apply(&engine, &[swap("k", expect.clone(), set("new"))]);
        assert_eq!(replies, [swapped(when_absent, None)], "{expect:?} on a missing key");
        assert_eq!(stored(&engine, "k"), when_absent.then(|| "new".into()));
        apply(&engine, &[write("k", set("old"))]);
        let replies = apply(&engine, &[swap("k", expect.clone(), RawChange::Delete)]);
        assert_eq!(replies, [swapped(when_old, Some("old"))], "{expect:?} on an existing key");
        assert_eq!(stored(&engine, "k").is_none(), when_old);
    }
}

#[test]
fn an_expired_value_is_absent() {
    let engine = MemoryEngine::new();
    let until = |at| RawChange::Put { value: "v".into(), expires_at: Some(UnixMillis(at)) };
    apply(&engine, &[write("gone", until(1_000)), write("there", until(1_001))]);
    let absent = RawExpectation::Absent;
    let replies =
        apply(&engine, &[swap("gone", absent.clone(), set("n")), swap("there", absent, set("n"))]);
    assert_eq!(replies, [swapped(true, None), swapped(false, Some("v"))]);
}

#[test]
fn later_commands_of_a_batch_see_earlier_ones() {
    let engine = MemoryEngine::new();
    apply(&engine, &[write("b", set("base")), write("c", set("base"))]);
    let all = KeyRange::new("a", "c");
    let replies = apply(
        &engine,
        &[
            write("a", set("1")),
            swap("a", RawExpectation::Equals("1".into()), set("2")),
            WriteCommand::RawDeleteRange { range: all },
            swap("a", RawExpectation::Absent, set("3")),
            swap("b", RawExpectation::Absent, set("4")),
            swap("c", RawExpectation::Equals("base".into()), RawChange::Delete),
            swap("c", RawExpectation::Present, set("5")),
        ],
    );
    let swaps: Vec<_> = replies.into_iter().filter(|reply| *reply != WriteReply::Done).collect();
    assert_eq!(
        swaps,
        [
            swapped(true, Some("1")),
            swapped(true, None),
            swapped(true, None),
            swapped(true, Some("base")),
            swapped(false, None),
        ]
    );
    let rows = ["a", "b", "c"].map(|key| stored(&engine, key));
    assert_eq!(rows, [Some("3".into()), Some("4".into()), None]);
}

#[test]
fn pd_rows_change_atomically() {
    let engine = MemoryEngine::new();
    let system = |expect: &[(&'static str, Option<&'static str>)], rows: &[_]| {
        let own = |rows: &[(&'static str, Option<&'static str>)]| {
            rows.iter().map(|(key, row)| (Key::from(*key), row.map(Bytes::from))).collect()
        };
        WriteCommand::System { expect: own(expect), rows: own(rows) }
    };
    let get = |key: &str| engine.get(Cf::Default, key.as_bytes()).unwrap();
    let first = system(&[("sa", None)], &[("sa", Some("1")), ("sb", Some("1"))]);
    assert_eq!(apply(&engine, &[first.clone(), first]), [WriteReply::Done, WriteReply::Rejected]);
    let mixed = system(&[("sa", Some("1")), ("sb", Some("other"))], &[("sa", Some("2"))]);
    assert_eq!(apply(&engine, &[mixed]), [WriteReply::Rejected]);
    assert_eq!(get("sa"), Some("1".into()), "a rejected command changes nothing");
    let moved = system(&[("sa", Some("1"))], &[("sa", None), ("sc", Some("1"))]);
    assert_eq!(apply(&engine, &[moved]), [WriteReply::Done]);
    assert_eq!(get("sa"), None);
    assert_eq!(get("sc"), Some("1".into()));
}

#[test]
fn blind_writes_read_nothing() {
    let taken = Cell::new(0);
    let engine = MemoryEngine::new();
    let base = || {
        taken.set(taken.get() + 1);
        engine.snapshot()
    };
    let mut batch = ApplyBatch::new(&base);
    batch.apply(&write("a", set("1"))).unwrap();
    let range = KeyRange::new("b", "c");
    batch.apply(&WriteCommand::RawDeleteRange { range }).unwrap();
    batch.push(Modify::Put(Cf::Raft, "A".into(), "1".into()));
    assert_eq!(taken.get(), 0);
    let own = swap("a", RawExpectation::Present, set("2"));
    assert_eq!(batch.apply(&own).unwrap(), swapped(true, Some("1")));
    assert_eq!(taken.get(), 0, "a key that the batch wrote needs no snapshot");
    for _ in 0..2 {
        batch.apply(&swap("x", RawExpectation::Absent, RawChange::Delete)).unwrap();
    }
    assert_eq!(taken.get(), 1);
    assert_eq!(batch.len(), 6);
}

#[test]
fn commands_do_not_see_the_callers_own_rows() {
    let engine = MemoryEngine::new();
    let base = || engine.snapshot();
    let mut batch = ApplyBatch::new(&base);
    assert!(batch.is_empty());
    batch.push(Modify::Put(Cf::Raft, "k".into(), "mine".into()));
    batch.push(Modify::Delete(Cf::Lock, "k".into()));
    assert_eq!(
        batch.apply(&swap("k", RawExpectation::Present, set("1"))).unwrap(),
        swapped(false, None)
    );
    let expected =
        [Modify::Put(Cf::Raft, "k".into(), "mine".into()), Modify::Delete(Cf::Lock, "k".into())];
    assert_eq!(batch.finish().changes, expected);
}

#[test]
fn an_undecodable_value_is_a_deterministic_error() {
    let engine = MemoryEngine::new();
    let broken = Modify::Put(Cf::Default, "k".into(), Bytes::from_static(&[7, 99]));
    engine.write(WriteBatch { changes: vec![broken] }, Durability::Buffered).unwrap();
    let base = || engine.snapshot();
    let mut batch = ApplyBatch::new(&base);
    let error = batch.apply(&swap("k", RawExpectation::Present, set("1"))).unwrap_err();
    assert!(error.is_deterministic());
    assert!(batch.is_empty(), "a failed command leaves no change");
}

fn command_strategy() -> impl Strategy<Value = WriteCommand> {
    let key = || prop::sample::select(vec!["a", "b", "c", "d"]).prop_map(Key::from);
    let change = || {
        let at = prop::option::of(999..1002_u64);
        prop_oneof![
            3 => (key(), at).prop_map(|(value, at)| RawChange::Put {
                value,
                expires_at: at.map(UnixMillis),
            }),
            1 => Just(RawChange::Delete),
        ]
    };
    let expect = prop_oneof![
        Just(RawExpectation::Absent),
        Just(RawExpectation::Present),
        key().prop_map(RawExpectation::Equals),
    ];
    prop_oneof![
        prop::collection::vec((key(), change()), 1..3)
            .prop_map(|changes| WriteCommand::RawWrite { changes }),
        (key(), expect, change()).prop_map(|(key, expect, change)| {
            WriteCommand::RawCompareAndSwap { key, expect, change, now: NOW, max_copied: 9 }
        }),
        (key(), key()).prop_map(|(start, end)| WriteCommand::RawDeleteRange {
            range: KeyRange::new(start, end),
        }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

    /// Applying commands in one batch is equivalent to applying each in its own batch.
    #[test]
    fn a_batch_is_equivalent_to_its_commands_in_sequence(
        before in prop::collection::vec(command_strategy(), 0..6),
        commands in prop::collection::vec(command_strategy(), 1..12),
    ) {
        let (together, single) = (MemoryEngine::new(), MemoryEngine::new());
        apply(&together, &before);
        apply(&single, &before);
        let replies = apply(&together, &commands);
        let one_by_one: Vec<_> =
            commands.iter().flat_map(|c| apply(&single, std::slice::from_ref(c))).collect();
        prop_assert_eq!(replies, one_by_one);
        for key in ["a", "b", "c", "d"] {
            let of = |engine: &MemoryEngine| engine.get(Cf::Default, key.as_bytes()).unwrap();
            prop_assert_eq!(of(&together), of(&single));
        }
    }
}

fn large(fill: &str) -> String {
    fill.repeat(SMALL_VALUE as usize + 1)
}

fn swap_by_hash(expect: RawExpectation, change: RawChange) -> WriteCommand {
    WriteCommand::RawCompareAndSwap { key: "k".into(), expect, change, now: NOW, max_copied: 0 }
}

/// Regression: 2,000 tiny writes whose condition failed kept every replica's apply thread busy.
#[test]
fn failing_conditions_read_a_large_value_once_per_batch() {
    let engine = MemoryEngine::new();
    apply(&engine, &[write("k", set(&large("a")))]);
    let snapshot = Arc::new(CountingSnapshot::new(engine.snapshot()));
    let base = || snapshot.clone() as Arc<dyn KvSnapshot>;
    let mut batch = ApplyBatch::new(&base);
    let hash = value_hash(large("a").as_bytes());
    let refused = WriteReply::Swapped { succeeded: false, found: Found::Hash(hash) };
    for expect in [
        RawExpectation::Absent,
        RawExpectation::Hash(1),
        RawExpectation::NotHash(hash),
        RawExpectation::Equals("a".into()),
    ] {
        assert_eq!(batch.apply(&swap_by_hash(expect, set("x"))).unwrap(), refused);
    }
    assert_eq!(snapshot.gets.load(Ordering::Relaxed), 1);
}

#[test]
fn a_condition_sees_a_large_value_change_within_the_batch() {
    let range = KeyRange::new("a", "z");
    let changes = [
        (write("k", set(&large("b"))), Found::Hash(value_hash(large("b").as_bytes()))),
        (write("k", RawChange::Delete), Found::Nothing),
        (WriteCommand::RawDeleteRange { range }, Found::Nothing),
        (
            swap_by_hash(RawExpectation::Equals(large("a").into()), RawChange::Delete),
            Found::Nothing,
        ),
    ];
    for (change, found) in changes {
        let engine = MemoryEngine::new();
        apply(&engine, &[write("k", set(&large("a")))]);
        let probe = swap_by_hash(RawExpectation::Hash(1), set("x"));
        let replies = apply(&engine, &[probe.clone(), change, probe]);
        assert_eq!(replies[2], WriteReply::Swapped { succeeded: false, found });
    }
}
