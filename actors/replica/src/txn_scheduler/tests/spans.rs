//! The latches and published locks of ingestions.
use super::*;
use crate::txn_scheduler::ConcurrencyManager;
use troupe_types::ingest::{IngestRow, Piece, Terms};
use troupe_types::txn::ReadView;

fn ingest(first: &str, last: &str) -> TxnCommand {
    let (precedence, start_ts, attempt_ts, max_commit_ts) = Default::default();
    let rows = [first, last].map(|name| IngestRow::delete(key(name)));
    let terms = Terms { precedence, start_ts, attempt_ts, max_commit_ts };
    TxnCommand::Ingest(Piece::pack(&rows.each_ref(), terms).into())
}

#[test]
fn a_span_is_ordered_with_the_commands_that_it_may_overlap() {
    let mut script = Script::leading();
    script.submit("earlier", commit(&["c"], 1));
    script.submit("piece", ingest("b", "f"));
    script.submit("next piece", ingest("g", "k"));
    script.submit("overlapping", ingest("j", "m"));
    script.submit("inside", commit(&["d"], 2));
    script.submit("at the end", commit(&["f"], 3));
    script.submit("outside", commit(&["a"], 4));
    script.saw(&["run earlier", "run outside"]);
    script.no_effect("earlier");
    script.saw(&["run piece", "run next piece"]);
    script.no_effect("piece");
    script.saw(&["run inside", "run at the end"]);
    script.no_effect("next piece");
    script.submit("later", commit(&["e"], 5));
    script.saw(&["run overlapping", "run later"]);
}

#[test]
fn a_run_blocks_exactly_its_keys() {
    let (manager, view) = (ConcurrencyManager::default(), ReadView::at(Timestamp(9)));
    manager.publish_run(lock_on("b", 5), keys(&["b", "d", "f", "h"]));
    let is_blocked =
        |name| manager.blocking(&key(name), &view).is_some_and(|it| it.key == key(name));
    assert_eq!(["b", "c", "d", "h"].map(is_blocked), [true, false, true, true]);
    assert_eq!(manager.blocking(&key("d"), &ReadView::at(Timestamp(4))), None);
    let range = KeyRange::new(key("c"), key("h"));
    let first = |reverse| manager.first_blocking(&range, reverse, &view).map(|it| it.key);
    assert_eq!([false, true].map(first), [Some(key("d")), Some(key("f"))]);
    assert_eq!(manager.ranges_blocking(view.ts), [KeyRange::new(key("b"), key("h\0"))]);
    manager.replace(&keys(&["b"]), vec![lock_on("b", 6)]);
    assert_eq!(first(false), None);
}
