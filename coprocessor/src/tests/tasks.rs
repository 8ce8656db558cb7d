//! Aggregates, and the limits of tasks and of the merger.
use super::{Table, aggregate, select};
use crate::{Function, Merger, Order, Plan};
use std::cell::Cell;
use std::time::Duration;
use troupe_types::{Code, KeyRange, Moment, ReadReply, Timestamp, UnixMillis};

fn numbers(count: u32) -> Table {
    Table::of((0..count).map(|n| n.to_string()))
}

#[test]
fn aggregates_ignore_what_they_cannot_use() {
    let table = Table::of(["null", "6", "\"x\"", "3", "not JSON", "6.0", "0.5", "true"]);
    let results = |table: &Table| {
        let functions = Function::ALL.into_iter().filter(|it| *it != Function::Checksum);
        functions.map(|it| table.query(&aggregate(it, "json"))).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(results(&table), "6 5 15.5 3.875 5.296875 7.0625 true 'x' 6 2 7 3");
    assert_eq!(results(&numbers(0)), format!("0 0{}", " null".repeat(10)));
}

#[test]
fn sums_neither_overflow_nor_cancel() {
    let table = Table::of([i64::MAX, i64::MAX - 1, i64::MAX - 2].map(|n| n.to_string()));
    assert_eq!(table.query(&aggregate(Function::Sum, "json")), "27670116110564327418");
    assert_eq!(table.query(&aggregate(Function::VarSamp, "json")), "1");
}

#[test]
fn a_result_does_not_depend_on_the_size_of_tasks() {
    let table = numbers(2500);
    let order_by = vec![Order { by: "json % 100".to_owned(), descending: true }];
    let top = Plan { order_by, limit: Some(3), ..select("json") };
    assert_eq!(table.query(&top), "99; 199; 299");
    let groups =
        Plan { group_by: vec!["json % 700".to_owned()], ..aggregate(Function::First, "key") };
    for plan in [top, groups, Plan { sample: Some(0.1), ..select("key") }] {
        assert_eq!(
            table.query_within(&plan, 30_000).unwrap(),
            table.query_within(&plan, 1 << 20).unwrap()
        );
    }
}

#[test]
fn a_row_beyond_the_limit_does_not_fail_the_query() {
    let (table, limited) =
        (numbers(10), |limit| Plan { limit: Some(limit), ..select("6 / (3 - json)") });
    assert_eq!(table.query(&limited(3)), "2; 3; 6");
    assert_eq!(table.query(&limited(4)), "QUERY_FAILED: division by zero at key \"k00003\"");
}

#[test]
fn a_task_stops_at_its_limits() {
    let (table, all) = (numbers(3000), KeyRange::txn_space());
    let page = |plan: &Plan, max_bytes, clock: &dyn Fn() -> Moment| match table.task(
        plan,
        all.clone(),
        max_bytes,
        clock,
    ) {
        ReadReply::Query(page) => {
            (page.rest.is_some(), page.is_full, page.memory_bytes <= max_bytes)
        }
        other => panic!("unexpected reply: {other:?}"),
    };
    let (plan, stopped, now) = (select("key"), || Moment(0), Cell::new(Moment(0)));
    assert_eq!(page(&plan, 1 << 20, &stopped), (false, false, true));
    assert_eq!(page(&plan, 10_000, &stopped), (true, true, true));
    assert_eq!(
        page(&plan, 1 << 20, &|| now.replace(now.get().after(Duration::from_secs(1)))),
        (true, false, true)
    );
    assert_eq!(page(&Plan { limit: Some(5), ..plan }, 1 << 20, &stopped), (true, false, true));
}

#[test]
fn groups_that_repeat_do_not_fill_a_task() {
    let plan =
        Plan { group_by: vec!["json % 1000".to_owned()], ..aggregate(Function::Count, "key") };
    let reply = numbers(5000).task(&plan, KeyRange::txn_space(), 400_000, &|| Moment(0));
    assert!(
        matches!(reply, ReadReply::Query(page) if page.rest.is_none() && page.memory_bytes > 200_000)
    );
}

#[test]
fn a_row_larger_than_a_task_is_returned() {
    let table = Table::of(["a".to_owned(), "b".repeat(2 << 20), "c".to_owned()]);
    let rows = table.query_within(&select("value"), 1000).unwrap();
    assert_eq!(
        rows.iter().map(|row| row[0].as_text().unwrap().len()).collect::<Vec<_>>(),
        [1, 2 << 20, 1]
    );
}

#[test]
fn the_merger_limits_its_memory() {
    let (plan, clock) = (aggregate(Function::Distinct, "key"), || Moment(0));
    let ReadReply::Query(page) = numbers(1000).task(&plan, KeyRange::txn_space(), 1 << 20, &clock)
    else {
        panic!("the result should fit")
    };
    let merge = |max_bytes| {
        Merger::new(&plan, [].into(), max_bytes)
            .unwrap()
            .add(&page.output, &clock)
            .map_err(|it| it.code)
    };
    assert_eq!(merge(1 << 20), Ok(()));
    assert_eq!(merge(10_000), Err(Code::PlanTooCostly));
}

#[test]
fn old_versions_and_expired_rows_count_as_skipped() {
    let table = numbers(2000);
    table.put(0, "1".into(), Timestamp(3), None);
    table.put(1, "1".into(), Timestamp(3), Some(UnixMillis(0)));
    let reply = table.task(&select("key"), KeyRange::txn_space(), 1 << 20, &|| Moment(0));
    assert!(matches!(reply, ReadReply::Query(page) if page.skipped_rows == 3));
}
