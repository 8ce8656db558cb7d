//! Tests the marks of dropped ranges.
use super::*;
use crate::core::drops::MAX_MARKS;
use troupe_types::pd::drops::{DropMark, DropReply, DropRequest};
use troupe_types::pd::indexes::{CatalogChange, IndexDefinition};
use troupe_types::{KeyRange, Timestamp};

fn past(number: u64) -> Timestamp {
    Timestamp::compose(UNIX - 60_000, number)
}

fn mark(number: u64, prefix: &str) -> DropMark {
    DropMark {
        id: past(number),
        range: KeyRange::prefix(prefix.as_bytes()),
        until: past(number + 1),
    }
}

fn begin(number: u64, prefix: &str, yields: bool) -> DropRequest {
    let until = Timestamp::compose(UNIX + 600_000, 0);
    DropRequest::Begin { mark: DropMark { until, ..mark(number, prefix) }, yields }
}

impl Bench {
    fn drops(&mut self, request: DropRequest) -> DropReply {
        match self.ask(PdRequest::Drops(Box::new(request))) {
            Ok(PdReply::Drops(reply)) => reply,
            other => panic!("unexpected {other:?}"),
        }
    }

    fn marks_after(&mut self, number: u64, prefix: &str) -> usize {
        match self.drops(DropRequest::After { ts: past(number), within: mark(0, prefix).range }) {
            DropReply::Ranges(ranges) => ranges.len(),
            other => panic!("unexpected {other:?}"),
        }
    }
}

#[test]
fn a_running_drop_holds_off_its_duplicates_and_new_indexes() {
    let mut pd = Bench::first(3, 4);
    let definition =
        IndexDefinition { name: "i".to_owned(), prefix: "xa1".into(), fields: Vec::new() };
    let create = PdRequest::ChangeCatalog(Box::new(CatalogChange::Create(definition)));
    let replies = [(1, true), (1, true), (2, true), (2, false)]
        .map(|(id, yields)| pd.drops(begin(id, "xa", yields)) == DropReply::Running);
    assert_eq!(replies, [false, false, true, false]);
    pd.drops(DropRequest::End(mark(1, "xa")));
    assert_eq!(pd.code(create.clone()), "SERVER_BUSY");
    pd.drops(DropRequest::End(mark(2, "xa")));
    assert_eq!(pd.code(create), "ok");
    assert_eq!(pd.drops(begin(3, "xa", true)), DropReply::Indexed);
}

#[test]
fn marks_are_bounded_and_last_until_the_safe_point_under_any_leader() {
    let mut old = Bench::first(3, 4);
    old.join(2);
    let mut new = Bench::new(2, &old.rows, None);
    let (table, count) = (|number| format!("xt{number:05}"), MAX_MARKS as u64 + 20);
    old.drops(DropRequest::End(mark(0, "xa")));
    for number in (1..count).chain(1000..count) {
        old.drops(DropRequest::End(mark(number, &table(number))));
    }
    (new.now, new.unix, new.term) = (old.now, old.unix, Term(9));
    new.tick(true);
    new.tick(true);
    assert_eq!([new.marks_after(0, "x"), new.marks_after(0, "xb")], [MAX_MARKS, 0]);
    assert!((1..count).all(|number| new.marks_after(number, &table(number)) > 0));
    assert_eq!(new.marks_after(count, "x"), 0);
    let target = past(count);
    assert_eq!(new.code(PdRequest::AdvanceTxnSafePoint { target }), "ok");
    assert_eq!(new.code(PdRequest::AdvanceGcSafePoint { target }), "ok");
    new.drops(DropRequest::End(mark(count, "xa")));
    assert_eq!(new.marks_after(0, "x"), 1);
}

#[test]
fn a_widened_mark_is_as_late_as_each_drop_in_it() {
    let mut pd = Bench::first(3, 4);
    let (table, count) = (|number| format!("xt{number:05}"), MAX_MARKS as u64 + 20);
    (0..count).for_each(|number| _ = pd.drops(DropRequest::End(mark(number, &table(number)))));
    for number in 0..count {
        let within = mark(number, &table(number)).range;
        let DropReply::Marks(marks) = pd.drops(DropRequest::Marks { within }) else { panic!() };
        assert!(marks.iter().any(|it| it.id >= past(number)), "{number}: {marks:?}");
    }
}
