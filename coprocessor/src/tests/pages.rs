//! The pages of a result add up to the whole, also if Stores know nothing of pages.
use super::*;
use crate::{Bookmark, Order, Page, Pager};
use troupe_types::Code;

fn table() -> Table {
    let values = r#"null true -1e-400 0.25 7 9e399 12345678901234567890.5 "" "é" [1] {} ?"#;
    Table::of(values.split(' ').cycle().take(40))
}

fn sorted(by: &[(&str, bool)], plan: Plan) -> Plan {
    let order = |&(by, descending): &(&str, bool)| Order { by: by.to_owned(), descending };
    Plan { order_by: by.iter().map(order).collect(), ..plan }
}

fn pager(plan: &mut Plan, start: Bookmark, size: u64) -> Result<Pager, QueryError> {
    let page = Page { start, size: size.try_into().unwrap() };
    Pager::new(plan, &KeyRange::prefix(&txn_key(0, b"")), page)
}

fn page(
    table: &Table,
    mut plan: Plan,
    (start, size): (Bookmark, u64),
    is_store_old: bool,
) -> (Vec<Row>, Option<Bookmark>) {
    let (mut pager, clock) = (pager(&mut plan, start, size).unwrap(), || Moment(0));
    let mut merger = Merger::new(&plan, [].into(), 1 << 20).unwrap();
    let mut encoded = pager.seek(&plan, &mut merger, &mut []);
    if is_store_old {
        encoded = codec::encode(&codec::decode::<Plan>(&encoded).unwrap());
    }
    let task = QueryTask { range: pager.rest().clone(), plan: encoded.into(), ..task(&plan) };
    let reply = table.store.run(&*table.engine.snapshot(), None, &task, &clock);
    let Ok(ReadReply::Query(reply)) = reply else { panic!("unexpected reply: {reply:?}") };
    merger.add(&reply.output, &clock).unwrap();
    merger.finish(&clock).unwrap();
    let mut rows = merger.take(u64::MAX);
    pager.trim(&mut rows);
    (rows, pager.next(true).map(|next| Bookmark::decode(&next.encode()).unwrap()))
}

#[test]
fn pages_are_full_and_add_up_to_the_result() {
    let table = table();
    let groups = Plan { group_by: vec!["json".to_owned()], ..aggregate(Function::Count, "key") };
    for plan in [
        Plan::default(),
        Plan { filter: Some("json != null".to_owned()), ..select("json") },
        sorted(&[("json", false)], select("key")),
        sorted(&[("size(value)", true), ("json", false)], select("value")),
        sorted(&[("key", true)], select("json")),
        sorted(&[("count(key)", true)], groups.clone()),
        groups,
    ] {
        for (limit, size) in [(None, 1), (None, 8), (Some(6), 3), (Some(7), 3), (None, u64::MAX)] {
            let plan = Plan { limit, ..plan.clone() };
            let whole = table.query_within(&plan, 1 << 20).unwrap();
            for is_store_old in [false, true] {
                let mut next = Some(Bookmark::default());
                for expected in whole.chunks(size as usize) {
                    let rows;
                    (rows, next) = page(&table, plan.clone(), (next.unwrap(), size), is_store_old);
                    assert_eq!(rows, expected, "{plan:?}");
                }
                assert_eq!(next, None, "{plan:?}");
            }
        }
    }
}

#[test]
fn a_bookmark_that_does_not_fit_is_rejected() {
    let plan = sorted(&[("json", false)], select("key"));
    let start = page(&table(), plan.clone(), (Bookmark::default(), 5), false).1.unwrap();
    for mut other in [select("key"), Plan { limit: Some(5), ..plan }] {
        assert_eq!(pager(&mut other, start.clone(), 5).unwrap_err().code, Code::BadCursor);
    }
    let with = |values: &[u8]| Bookmark::decode(&[&codec::encode(&1_u64)[..], values].concat());
    assert!(with(b"\x02\x031e9").is_some());
    for values in [&b"\x02\x0b1e999999999"[..], b"\x02\x09", b"\x09", &[0; 1000]] {
        assert_eq!(with(values), None);
    }
}

#[test]
fn a_large_bookmark_is_not_sent_to_stores() {
    let values = ["c", "a", "b"].map(|letter| letter.repeat(70_000));
    let table = Table::of(values.iter().map(String::as_str));
    let mut plan = sorted(&[("value", false)], select("key"));
    let whole = table.query_within(&plan, 1 << 20).unwrap();
    let start = page(&table, plan.clone(), (Bookmark::default(), 1), false).1.unwrap();
    assert_eq!(page(&table, plan.clone(), (start.clone(), 1), false).0, whole[1..2]);

    let pager = pager(&mut plan, start, 1).unwrap();
    let mut merger = Merger::new(&plan, [].into(), 1 << 20).unwrap();
    assert!(pager.seek(&plan, &mut merger, &mut []).len() < 1000);
}
