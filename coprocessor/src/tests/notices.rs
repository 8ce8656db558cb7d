//! What a query reports about its documents, with and without caches and older Stores.
use super::*;
use crate::partial::TaskOutput;
use troupe_types::{LogIndex, RegionId};

fn output(table: &Table, plan: &Plan) -> bytes::Bytes {
    let version = Some((RegionId(2), LogIndex(1)));
    match table.store.run(&*table.engine.snapshot(), version, &task(plan), &|| Moment(0)) {
        Ok(ReadReply::Query(page)) if page.rest.is_none() => page.output,
        other => panic!("unexpected reply: {other:?}"),
    }
}

fn merged(plan: &Plan, outputs: &[&[u8]]) -> Merger {
    let mut merger = Merger::new(plan, [].into(), 1 << 20).unwrap();
    outputs.iter().for_each(|output| merger.add(output, &|| Moment(0)).unwrap());
    merger
}

fn messages(merger: &Merger) -> String {
    Vec::from_iter(merger.notices().into_iter().map(|it| it.message)).join("; ")
}

fn notices(table: &Table, plan: &Plan) -> String {
    messages(&merged(plan, &[&output(table, plan)]))
}

#[test]
fn values_that_are_not_json_are_counted_if_the_plan_needs_documents() {
    let values: [&[u8]; 7] =
        [br#"{"a":1}"#, b"5", b"null", b"{\"a\":NaN}", b"\"\xff\"", b"", "\u{feff}[]".as_bytes()];
    let table = Table::of(values);
    let expected = "3 values are not JSON, so their fields are null; the first is at \"k00003\"";
    assert_eq!(notices(&table, &select("json.a")), expected);
    assert_eq!(notices(&table, &select("json")), expected);
    assert_eq!(notices(&table, &select("value")), "");
}

#[test]
fn a_field_is_missing_if_no_document_has_it_even_as_null() {
    let table = Table::of([r#"{"a":null,"o":{"b":null},"l":[{"c":1}]}"#, "{}"]);
    for (expression, missing) in [
        ("json.a + json.o.b + json.l[0].c", ""),
        ("json.x + json.x", "json.x"),
        ("json['x-y'].z", r#"json["x-y"]"#),
        ("json.o.x", "json.o.x"),
        ("json.l[0].x", "json.l[0].x"),
        ("json.l.exists(item, has(item.x))", "item.x"),
    ] {
        let plan = select(expression);
        let notices = merged(&plan, &[&output(&table, &plan)]).notices();
        assert_eq!(Vec::from_iter(notices.iter().map(|it| &*it.subject)).join(" "), missing);
    }
    assert_eq!(notices(&Table::default(), &select("json.x")), "");
}

#[test]
fn a_comparison_names_the_types_that_differed() {
    let table = Table::of([r#"{"a":"x","l":[1]}"#, r#"{"a":1}"#, r#"{"a":null}"#]);
    for (expression, compared) in [
        ("json.a > 2020-01-01", "a string (`json.a`) was compared with a number"),
        ("'x' != json.a", "a string was compared with a number (`json.a`)"),
        ("json.a in [null, 1]", "a string (`json.a`) was compared with a number"),
        ("json.l.contains('x')", "an array or object (`json.l`) was compared with a string"),
    ] {
        let expected = format!("in `{expression}`: {compared}, which gives null");
        assert_eq!(notices(&table, &select(expression)), expected);
    }
    for expression in ["json.a == json.a", "json.a == null", "json.a in [1, 'y']", "json.a in []"] {
        assert_eq!(notices(&table, &select(expression)), "");
    }
}

#[test]
fn cached_results_and_columns_give_the_same_notices() {
    let table = Table::of((0..3000).map(|n| if n % 1000 == 7 { "?" } else { r#"{"a":null}"# }));
    let expected = "3 values are not JSON, so their fields are null; the first is at \"k00007\"; \
                    no document that the query examined has the field `json.b`";
    for function in [Function::Sum, Function::Sum, Function::Max] {
        assert_eq!(notices(&table, &aggregate(function, "json.a + json.b")), expected);
    }
}

#[test]
fn a_field_is_not_called_missing_if_an_older_store_may_have_it() {
    let plan = select("json.a");
    let new = output(&Table::of(["?"]), &plan);
    // This is how older nodes read and write an output.
    let old = codec::encode(&codec::decode::<TaskOutput>(&new).unwrap());
    assert_eq!(merged(&plan, &[&new, &new]).notices().len(), 2);
    let mut merger = merged(&plan, &[&new, &old]);
    assert_eq!(
        messages(&merger),
        "1 value is not JSON, so its fields are null; its key is \"k00000\""
    );
    assert_eq!(merger.take(u64::MAX).len(), 2);
    merger.start_over();
    assert_eq!(messages(&merger), "", "the same rows will be counted again");
}
