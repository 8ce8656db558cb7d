//! The history of raw keys moves with their Region, and is collected.
use crate::apply::ApplyBatch;
use crate::engine::{Durability, KvEngine};
use crate::{changes, undo};
use std::path::Path;
use troupe_types::changes::{ChangeId, HistoryQuery, HistoryRead, HistoryReply};
use troupe_types::command::RawChange;
use troupe_types::key::{raw_key, raw_range};
use troupe_types::txn::ReadView;
use troupe_types::{Timestamp, WriteCommand};

fn put(engine: &dyn KvEngine, ts: u64, key: &[u8], bytes: usize) {
    let base = || engine.snapshot();
    let (mut batch, change) =
        (ApplyBatch::new(&base), RawChange::Put { value: vec![0; bytes].into(), expires_at: None });
    let command = Box::new(WriteCommand::RawWrite { changes: vec![(raw_key(0, key), change)] });
    batch.apply(&WriteCommand::Stamped { ts: Timestamp(ts), command }).unwrap();
    engine.write(batch.finish(), Durability::Buffered).unwrap();
}

/// Returns the timestamps in the first page of changes, and the one that the page resolves.
fn listed(engine: &dyn KvEngine) -> (Vec<u64>, u64) {
    let query = HistoryQuery::List(ChangeId::after(Timestamp(0))..ChangeId::after(Timestamp(99)));
    let read = HistoryRead {
        range: raw_range(0, b"", b""),
        view: ReadView::at(Timestamp(99)),
        query,
        max_bytes: 1 << 20,
    };
    let Ok(HistoryReply::Listed { listing, .. }) = changes::read(&*engine.snapshot(), &read, None)
    else {
        panic!("no listing")
    };
    (listing.ids().map(|id| id.ts.get()).collect(), listing.window().end.resolved().get())
}

pub(crate) fn raw_history_moves_and_is_collected(
    from: &dyn KvEngine,
    to: &dyn KvEngine,
    dir: &Path,
) {
    // Encoded, these keys sort outside the unencoded range.
    let (inside, outside) = (&b"long key"[..], &b"long key\0"[..]);
    for (ts, key) in [(1, inside), (2, outside), (3, inside)] {
        put(from, ts, key, ts as usize);
    }
    put(to, 4, inside, 0);
    to.make_durable().unwrap();
    let range = raw_range(0, inside, outside);
    to.replace_range(&range, &from.export(&*from.snapshot(), &range, dir).unwrap()).unwrap();
    from.remove_range(&range, Vec::new()).unwrap();
    assert_eq!((listed(from).0, listed(to).0), (vec![2], vec![1, 3]));

    to.set_gc_safe_point(Timestamp(2));
    while to.collect_garbage().unwrap().has_more {}
    assert_eq!(listed(to).0, [3]);
    assert_eq!(
        undo::value_at(&*to.snapshot(), &range.start, Timestamp(2)).unwrap().unwrap().value.len(),
        1
    );

    // Regression: a page read all versions of a key, however large.
    (4..30).for_each(|ts| put(to, ts, inside, 1 << 20));
    assert_eq!(listed(to), ((3..=20).collect(), 20));
}
