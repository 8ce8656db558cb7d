//! Working in batches must not show in results, errors or warnings.
use super::executors::{ints, limit, selection};
use super::*;

/// Overflows for every row above 1.
fn overflowing() -> tipb::Expr {
    call("MultiplyInt", code::BIGINT, [column(), int(i64::MAX)])
}

fn compared(name: &str, number: i64) -> tipb::Expr {
    call(name, code::BIGINT, [column(), int(number)])
}

#[test]
fn a_filtered_row_raises_no_error() {
    let run_with = |conditions| run_on(dag(code::BIGINT, [selection(conditions)]), &ints(0..100));
    assert_eq!(values_in(&run_with([compared("LTInt", 2), overflowing()]).unwrap()), ["1"]);
    assert!(matches!(run_with([compared("LTInt", 3), overflowing()]), Err(Error::Sql(1690, _))));
}

#[test]
fn a_column_is_decoded_only_for_the_rows_that_need_it() {
    let run_with =
        |passes| run_on(dag(code::BIGINT, [selection([int(passes)])]), &[string_datum(b"x")]);
    assert!(values_in(&run_with(0).unwrap()).is_empty());
    assert_eq!(run_with(1), Err(Error::malformed("a value as Int")));
}

#[test]
fn a_row_after_the_limit_raises_no_error() {
    let request = dag(code::BIGINT, [selection([overflowing()]), limit(1)]);
    let rows = ints(std::iter::repeat_n(0, 500).chain(1..100));
    assert_eq!(values_in(&run_on(request, &rows).unwrap()), ["1"]);
}

#[test]
fn a_branch_that_a_row_does_not_take_raises_no_error() {
    let of_ints = |name, arguments: Vec<_>| call(name, code::BIGINT, arguments);
    let (small, large) = (|| compared("LTInt", 2), || compared("GEInt", 2));
    let risky = || of_ints("IntIsTrue", vec![overflowing()]);
    let seven_if_large = of_ints("CaseWhenInt", vec![large(), int(7)]);
    for (expr, expected) in [
        (of_ints("LogicalAnd", vec![small(), risky()]), "0100"),
        (of_ints("LogicalOr", vec![large(), risky()]), "0111"),
        (of_ints("IfInt", vec![small(), risky(), int(7)]), "0177"),
        (of_ints("CaseWhenInt", vec![large(), int(7), risky(), int(5), risky()]), "0577"),
        (of_ints("CoalesceInt", vec![seven_if_large, null(code::NULL), risky()]), "0177"),
    ] {
        let response = run_on(dag(code::BIGINT, [projection(expr)]), &ints(0..4)).unwrap();
        assert_eq!(values_in(&response).concat(), expected);
    }
}

#[test]
fn a_costly_batch_is_repeated_without_counting_anything_twice() {
    let warns = call("IntIsNull", code::BIGINT, [compared("ModInt", 0)]);
    // All rows together need more work than one row may.
    let costly = call("StringIsNull", code::BIGINT, [text(&"a".repeat(1 << 20))]);
    let request = tipb::DagRequest {
        collect_execution_summaries: true,
        ..dag(code::BIGINT, [selection([warns]), limit(200), projection(costly)])
    };
    let response =
        tipb::SelectResponse::decode(&run_on(request, &ints(0..300)).unwrap()[..]).unwrap();
    let produced = response.execution_summaries.iter().map(|it| it.num_produced_rows());
    assert_eq!((Vec::from_iter(produced), response.warning_count()), (vec![200; 4], 200));
}

#[test]
fn a_list_of_several_megabytes_is_served() {
    let list = (0..3000).map(|it| text(&format!("{it:01000}")));
    let is_in = call("InString", code::BIGINT, [column()].into_iter().chain(list));
    let rows = [2999, 3000].map(|it| string_datum(format!("{it:01000}").as_bytes()));
    let response = run_on(dag(code::VARCHAR, [projection(is_in)]), &rows).unwrap();
    assert_eq!(values_in(&response), ["1", "0"]);
}

#[test]
fn only_expressions_may_make_a_request_large() {
    let empty_executors = [0x12, 0].repeat((1 << 20) + 1);
    let named = tipb::DagRequest { time_zone_name: "a".repeat(3 << 20), ..Default::default() };
    for request in [empty_executors.into(), encoded(named)] {
        let error = run(DAG, request, Vec::new()).unwrap_err().to_string();
        assert!(error.contains("a list of over"), "{error}");
    }
}

#[test]
fn many_conditions_may_read_one_large_row() {
    let differs =
        typed(call("NEString", code::BIGINT, [column(), text("b")]), |ty| ty.collate = -45);
    let request = dag(code::VARCHAR, [selection(vec![differs; 50]), projection(int(1))]);
    let rows = [string_datum(&vec![b'a'; 1 << 20])];
    assert_eq!(values_in(&run_on(request, &rows).unwrap()), ["1"]);
    // Copies that exist at the same time are still limited.
    let copies = projection(call("Concat", code::VARCHAR, vec![column(); 200]));
    let error = run_on(dag(code::VARCHAR, [copies]), &rows).unwrap_err();
    assert!(error.to_string().contains("work limit"), "{error}");
}

#[test]
fn a_list_may_have_more_constants_than_a_plan_has_nodes() {
    let list = (2..110_000).map(int);
    let is_in = call("InInt", code::BIGINT, [column()].into_iter().chain(list));
    let mut request = dag(code::BIGINT, [selection([is_in])]);
    // TiDB's projections carry a copy of their child.
    let (mut with_child, mut child) = (projection(column()).encode_to_vec(), Vec::new());
    prost::encoding::bytes::encode(3, &request.executors[1], &mut child);
    prost::encoding::bytes::encode(13, &child, &mut with_child);
    request.executors.push(with_child.into());
    let response = run_on(request, &ints(0..4)).unwrap();
    assert_eq!(values_in(&response), ["2", "3"]);
}
