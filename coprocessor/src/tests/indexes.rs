//! The order of entries, and the choice of an index.
use super::*;
use crate::Order;
use crate::index::{IndexScan, entry_key, entry_keys, field_name, parse_field};
use troupe_types::pd::indexes::{Index, IndexDefinition, IndexState};

/// Returns an index on one field for each letter of `name`.
fn index(name: &str) -> Index {
    let fields = name.chars().map(|letter| vec![letter.to_string()]).collect();
    let definition = IndexDefinition { name: name.to_owned(), prefix: txn_key(0, b"k"), fields };
    Index { id: 1, definition, state: IndexState::Ready { since: Timestamp(1) } }
}

fn entry(value: &str) -> Key {
    entry_key(&index("a"), &key(0), format!(r#"{{"a":{value}}}"#).as_bytes())
}

fn filter(text: &str) -> Plan {
    Plan { filter: Some(text.to_owned()), ..select("key") }
}

fn choose(mut plan: Plan, prefix: &str) -> Option<IndexScan> {
    let range = KeyRange::prefix(&txn_key(0, prefix.as_bytes()));
    IndexScan::choose(&mut plan, &range, &[index("a"), index("bc")]).unwrap().into_iter().next()
}

#[test]
fn entries_sort_like_their_values() {
    let values = r#"null false true -1e300 -10 -1.25 -1.2 -1 -1e-300 0 1e-300 0.5 1 1.2 1.25 9 10 1e300 "" "\u0000" "a" "ab" [1] {}"#;
    assert!(values.split(' ').map(entry).is_sorted_by(|a, b| a < b));
    assert_eq!(entry("10"), entry("1.0e1"));
    assert_eq!(entry("null"), entry("not JSON"));
    assert_eq!(entry("5"), entry_key(&index("a"), &key(0), "\u{feff}{\"a\":5}".as_bytes()));
}

#[test]
fn a_scan_has_the_entries_that_match_and_only_long_values_tie() {
    let short = ["null", "true", "-1", "2", "2.5", r#""""#, r#""a""#, r#""ab""#].map(str::to_owned);
    let long = [126, 127, 128, 300].map(|length| format!(r#""{}""#, "x".repeat(length)));
    let values = [&short[..], &long].concat();
    let table = Table::of(values.iter().map(|it| format!(r#"{{"a":{it}}}"#)));
    for form in [
        "json.a == $",
        "json.a < $",
        "json.a <= $",
        "$ < json.a",
        "json.a >= $",
        "json.a in [$, 2]",
        "json.a > 0 && json.a < $",
        "json.a.startsWith($)",
    ] {
        for constant in
            values.iter().filter(|it| it.starts_with('"') || !form.contains("startsWith")).skip(1)
        {
            let plan = filter(&form.replace('$', constant));
            let (matching, scan) = (table.query(&plan), choose(plan.clone(), "k").unwrap());
            assert!(!scan.ranges.iter().any(KeyRange::is_empty), "{plan:?}");
            for (i, value) in values.iter().enumerate() {
                let is_scanned = scan.ranges.iter().any(|range| range.contains(&entry(value)));
                let may_tie = long.contains(value) && long.contains(constant);
                assert!(
                    is_scanned == matching.contains(&format!("k{i:05}")) || (is_scanned && may_tie),
                    "{value} for {plan:?}"
                );
            }
        }
    }
}

#[test]
fn a_plan_uses_the_index_that_helps_most() {
    let top = |by: &str, plan| Plan {
        order_by: vec![Order { by: by.to_owned(), descending: true }],
        limit: Some(5),
        ..plan
    };
    for (plan, prefix, expected) in [
        (filter("json.a > 1"), "k", "a IfFewMatch"),
        (filter("json['a']"), "k", "a IfFewMatch"),
        (filter("json.a == 1 && json.b == 1 && json.c > 1"), "k", "bc IfFewMatch"),
        (Plan { limit: Some(5), ..filter("json.a == null") }, "k", "a IfLimitIsNear"),
        (top("json.a", select("key")), "k", "a IfLimitIsNear"),
        (top("json.c", filter("json.b == 1")), "k", "bc IfLimitIsNear"),
        (top("json.c", filter("json.b in [1, 2]")), "k", "bc IfFewMatch"),
        (Plan { group_by: vec!["json.b".to_owned()], ..Plan::default() }, "k", "bc IfOutOfMemory"),
        (filter("json.c == 1"), "k", ""),
        (filter("json.a == 1 || json.b == 1"), "k", ""),
        (filter("!(json.a == 1) && has(json.a) && 'x'.startsWith(json.a)"), "k", ""),
        (filter("json.a == 1"), "", ""),
        (filter("json.a == 1"), "k1", "a IfFewMatch"),
        (filter(&format!("json.a in {:?}", Vec::from_iter(0..200))), &"k".repeat(8000), ""),
        // The scan would see the entries of documents outside the range.
        (filter("json.a > 1"), "k1", ""),
    ] {
        let chosen = choose(plan.clone(), prefix)
            .map(|it| format!("{} {:?}", it.index.definition.name, it.when));
        assert_eq!(chosen.unwrap_or_default(), expected, "{plan:?}");
    }
}

#[test]
fn the_name_of_a_field_parses_back() {
    for name in ["json.a.b_1", r#"json["a-b"][""]["in"]["1"]"#] {
        assert_eq!(field_name(&parse_field(name).unwrap()), name);
    }
    assert_eq!(["json", "key", "json.a[0]", "json.a + 1"].map(parse_field), [const { None }; 4]);
}

#[test]
fn one_pass_finds_the_nested_fields_of_several_indexes() {
    let on = |field| {
        let mut index = index("a");
        index.definition.fields = vec![parse_field(field).unwrap()];
        index
    };
    let indexes = ["json.a", "json.a.b", "json.a.b.c", "json.a.old", "json.a.b"].map(on);
    let entries = entry_keys(&indexes.each_ref(), &key(0), br#"{"a":{"old":1}, "a":{"b": 2}}"#);
    assert_eq!(entries, [r#"{"b":2}"#, "2", "null", "null", "2"].map(entry));
}
