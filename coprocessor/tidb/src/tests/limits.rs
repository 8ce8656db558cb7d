//! Requests and rows that would take too much stack, time or memory.
use super::*;
use troupe_types::Code;

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, Error>, code: Code, text: &str) {
    assert!(
        matches!(&result, Err(Error::Refused(it, detail)) if *it == code && detail.contains(text)),
        "{result:?}"
    );
}

#[test]
fn a_deep_expression_needs_no_stack() {
    let not = call("UnaryNotInt", code::BIGINT, []);
    let deep = (0..5001)
        .fold(int(0), |inner, _| tipb::Expr { children: vec![encoded(inner)], ..not.clone() });
    assert_eq!(evaluate(deep).unwrap(), "1");
}

#[test]
fn the_size_of_a_plan_is_limited() {
    let wide = tipb::Expr {
        children: vec![Bytes::new(); 100_001],
        ..call("CoalesceInt", code::BIGINT, [])
    };
    assert_refused(evaluate(wide), Code::PlanTooCostly, "100000 columns and expressions");
}

#[test]
fn the_work_for_a_row_is_limited() {
    let (long, pattern) = ("a".repeat(20_000), format!("%{}_b%", "a".repeat(10_000)));
    let slow = call("LikeSig", code::BIGINT, [text(&long), text(&pattern), int(92)]);
    assert_refused(evaluate(slow), Code::PlanTooCostly, "work limit");
    let mut padded = call("CastStringAsString", code::CHAR, [text("")]);
    padded.field_type = Some(tipb::FieldType {
        tp: code::CHAR.into(),
        flen: i32::MAX,
        collate: 63,
        ..Default::default()
    });
    assert_refused(evaluate(padded), Code::PlanTooCostly, "work limit");
}

#[test]
fn a_result_is_limited_even_within_one_row() {
    let request = tipb::DagRequest { output_offsets: vec![0; 10_000], ..dag(code::VARCHAR, []) };
    assert_refused(
        run_on(request, &[string_datum(&[0; 100_000])]),
        Code::PlanTooCostly,
        "limits.in-flight-bytes",
    );
}

#[test]
fn the_rows_that_are_held_back_are_limited() {
    let aggregation =
        Some(tipb::Aggregation { group_by: vec![encoded(column())], agg_func: Vec::new() });
    let by_column =
        tipb::Executor { tp: ExecType::TypeAggregation.into(), aggregation, ..Default::default() };
    let top_n = Some(tipb::TopN { limit: u64::MAX, ..Default::default() });
    let sort = tipb::Executor { tp: ExecType::TypeTopN.into(), top_n, ..Default::default() };
    let rows = Vec::from_iter((0..20_000).map(|it| int_datum(it, false)));
    for executor in [by_column, sort] {
        assert_refused(
            run_on(dag(code::BIGINT, [executor]), &rows),
            Code::PlanTooCostly,
            "limits.in-flight-bytes",
        );
    }
}

#[test]
fn json_whose_items_share_their_bytes_is_refused() {
    // Both items of each array are the next array, so it would decode to 2^60 values.
    let doubled = (0..60).fold(vec![0, 0, 0, 0, 8, 0, 0, 0], |inner, _| {
        let size = (18 + inner.len() as u32).to_le_bytes();
        [&[2, 0, 0, 0], &size[..], &[3, 18, 0, 0, 0, 3, 18, 0, 0, 0], &inner].concat()
    });
    let result = run_on(dag(245, []), &[[&[10, 3], &doubled[..]].concat()]);
    assert_refused(result, Code::QueryFailed, "cannot decode");
}

/// Regression: serde_json parsed the string under its private key too, until the stack overflowed.
#[test]
fn no_key_hides_more_levels_of_json() {
    let document = r#"{"$serde_json::private::RawValue": "[1]"}"#;
    let mut parsed = call("CastStringAsJson", 245, [text(document)]);
    parsed.field_type.as_mut().unwrap().flag = crate::types::flag::PARSE_TO_JSON;
    assert_eq!(evaluate(call("JsonTypeSig", code::VARCHAR, [parsed])).unwrap(), "'OBJECT'");
}

/// Regression: 3.8 MB of nested objects took 485 MB before they were refused.
#[test]
fn objects_count_as_work_before_they_are_parsed() {
    let mut parsed = call("CastStringAsJson", 245, [text(&r#"{"":"#.repeat(200_000))]);
    parsed.field_type.as_mut().unwrap().flag = crate::types::flag::PARSE_TO_JSON;
    assert_refused(evaluate(parsed), Code::PlanTooCostly, "work limit");
}

#[test]
fn the_names_of_an_enum_count_as_work() {
    let mut member = leaf(ExprType::MysqlEnum, 247, &1_u64.to_be_bytes());
    member.field_type.as_mut().unwrap().elems = vec![vec![b'a'; 1 << 20].into()];
    let many = vec![encoded(call("CastIntAsTime", 12, [column()])); 200];
    let projection_of_many = tipb::Executor {
        projection: Some(tipb::Expressions { exprs: many }),
        ..projection(column())
    };
    let request = dag(code::BIGINT, [projection(member), projection_of_many]);
    assert_refused(run_on(request, &[vec![datum::NULL]]), Code::PlanTooCostly, "work limit");
}

/// Regression: `ANALYZE` failed for a Region whose samples did not fit.
#[test]
fn a_sample_shrinks_to_fit() {
    let column = tipb::ColumnInfo { column_id: 1, tp: code::VARCHAR.into(), ..Default::default() };
    let table = tipb::AnalyzeColumnsReq {
        columns_info: vec![encoded(column)],
        sample_rate: 1.0,
        ..Default::default()
    };
    let tp = tipb::analyze_req::AnalyzeType::TypeFullSampling.into();
    let request = tipb::AnalyzeReq { tp, col_req: Some(table), ..Default::default() };
    let row = |handle: u64| {
        let key = [&b"t\x80\0\0\0\0\0\0\x01_r"[..], &handle.to_be_bytes()].concat();
        (key, [&[8, 2], &string_datum(&[b'a'; 1000])[..]].concat())
    };
    let rows = Vec::from_iter((0..2000).map(row));
    let response = run(104, encoded(request), rows.iter().collect()).unwrap();
    let collector = tipb::AnalyzeColumnsResp::decode(&response[..]).unwrap().row_collector.unwrap();
    assert_eq!((collector.count, collector.samples.len() / 100), (2000, 4));
}

#[test]
fn sorting_counts_as_work() {
    let top_n = Some(tipb::TopN { limit: u64::MAX, ..Default::default() });
    let sort = tipb::Executor { tp: ExecType::TypeTopN.into(), top_n, ..Default::default() };
    let rows = vec![vec![datum::NULL]; 7000];
    let sorts = |count| run_on(dag(code::BIGINT, vec![sort.clone(); count]), &rows);
    assert!(sorts(2).is_ok());
    assert_refused(sorts(63), Code::PlanTooCostly, "work limit");
}
