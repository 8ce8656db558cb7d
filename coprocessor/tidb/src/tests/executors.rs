//! The executors, aggregates and column types that the recorded requests lack.
use super::*;

pub(super) fn ints(numbers: impl IntoIterator<Item = i64>) -> Vec<Vec<u8>> {
    numbers.into_iter().map(|it| int_datum(it, false)).collect()
}

fn executor(of: ExecType) -> tipb::Executor {
    tipb::Executor { tp: of.into(), ..Default::default() }
}

pub(super) fn selection(conditions: impl IntoIterator<Item = tipb::Expr>) -> tipb::Executor {
    let exprs = conditions.into_iter().map(encoded).collect();
    tipb::Executor {
        selection: Some(tipb::Expressions { exprs }),
        ..executor(ExecType::TypeSelection)
    }
}

pub(super) fn limit(limit: u64) -> tipb::Executor {
    tipb::Executor {
        limit: Some(tipb::Limit { limit, ..Default::default() }),
        ..executor(ExecType::TypeLimit)
    }
}

fn aggregation(
    of: ExprType,
    tp: u8,
    arguments: &[tipb::Expr],
    keys: &[tipb::Expr],
) -> tipb::Executor {
    let [children, group_by] =
        [arguments, keys].map(|all| all.iter().cloned().map(encoded).collect());
    let agg_func = vec![encoded(tipb::Expr { children, ..leaf(of, tp, &[]) })];
    let aggregation = Some(tipb::Aggregation { agg_func, group_by });
    tipb::Executor { aggregation, ..executor(ExecType::TypeAggregation) }
}

fn descending(expr: tipb::Expr) -> Vec<Bytes> {
    vec![encoded(tipb::ByItem { expr: encoded(expr), desc: true })]
}

fn hundreds() -> tipb::Expr {
    call("IntDivideInt", code::BIGINT, [column(), int(100)])
}

fn on_250_rows(executor: tipb::Executor) -> String {
    values_in(&run_on(dag(code::BIGINT, [executor]), &ints(0..250)).unwrap()).join(" ")
}

#[test]
fn a_limit_or_top_n_applies_to_each_partition() {
    let mut first = limit(2);
    first.limit.as_mut().unwrap().partition_by = descending(hundreds());
    assert_eq!(on_250_rows(first), "0 1 100 101 200 201");
    let largest = |partition_by| tipb::Executor {
        top_n: Some(tipb::TopN { order_by: descending(column()), limit: 2, partition_by }),
        ..executor(ExecType::TypeTopN)
    };
    assert_eq!(on_250_rows(largest(descending(hundreds()))), "99 98 199 198 249 248");
    assert_eq!(on_250_rows(largest(Vec::new())), "249 248");
}

#[test]
fn top_n_orders_ties_as_tikv_does() {
    let order_by = vec![encoded(tipb::ByItem { expr: encoded(hundreds()), desc: false })];
    let top_n = Some(tipb::TopN { order_by, limit: 22, ..Default::default() });
    let request = dag(code::BIGINT, [tipb::Executor { top_n, ..executor(ExecType::TypeTopN) }]);
    let response = run_on(request, &ints([1, 100, 2, 100, 3].repeat(8))).unwrap();
    assert_eq!(values_in(&response).concat(), "3122321333122312213111");
}

#[test]
fn a_group_spans_batches() {
    for of in [ExecType::TypeAggregation, ExecType::TypeStreamAgg] {
        let sum = aggregation(ExprType::Sum, code::DECIMAL, &[column()], &[hundreds()]);
        assert_eq!(on_250_rows(tipb::Executor { tp: of.into(), ..sum }), "4950 14950 11225");
    }
}

#[test]
fn a_count_of_several_arguments_skips_rows_with_any_null() {
    let from_100 = call("CaseWhenInt", code::BIGINT, [hundreds(), int(1)]);
    let count = aggregation(ExprType::Count, code::BIGINT, &[column(), from_100], &[]);
    assert_eq!(on_250_rows(count), "150");
}

#[test]
fn an_index_lookup_hands_back_the_entries_whose_rows_it_does_not_get() {
    let info = |pk_handle| {
        encoded(tipb::ColumnInfo { tp: code::BIGINT.into(), pk_handle, ..Default::default() })
    };
    let idx_scan =
        Some(tipb::IndexScan { columns: vec![info(false), info(true)], ..Default::default() });
    let tbl_scan = Some(tipb::TableScan { columns: vec![info(true)], ..Default::default() });
    let executors = [
        tipb::Executor { idx_scan, ..executor(ExecType::TypeIndexScan) },
        limit(2),
        tipb::Executor { tbl_scan, ..executor(ExecType::TypeTableScan) },
        executor(ExecType::TypeIndexLookUp),
    ];
    let channel = tipb::IntermediateOutputChannel { executor_idx: 3, output_offsets: vec![1] };
    let request = tipb::DagRequest {
        executors: executors.map(encoded).into(),
        output_offsets: vec![0],
        intermediate_output_channels: vec![encoded(channel)],
        collect_execution_summaries: true,
        ..Default::default()
    };
    let prefix = &b"t\x80\0\0\0\0\0\0\x01_i\x80\0\0\0\0\0\0\x01"[..];
    let entries =
        [1, 2, 3].map(|it| ([prefix, &ints([it, it * 10]).concat()].concat(), vec![b'0']));
    let response = run(DAG, encoded(request), entries.iter().collect()).unwrap();
    let response = tipb::SelectResponse::decode(&response[..]).unwrap();
    assert_eq!(response.intermediate_outputs[0].chunks[0].rows_data, ints([10, 20]).concat());
    assert_eq!((response.chunks.len(), response.execution_summaries.len()), (0, 4));
}

#[test]
fn vectors_are_filtered_and_aggregated() {
    let rows = ["[1,2]", "[1,2.5,0]", "[3]"].map(|it| [&[20], &vector(it).val[..]].concat());
    let executors = [
        selection([call("LTVectorFloat32", code::BIGINT, [column(), vector("[2]")])]),
        aggregation(ExprType::Max, code::VECTOR, &[column()], &[]),
        projection(call("CastVectorFloat32AsString", code::VARCHAR, [column()])),
    ];
    assert_eq!(values_in(&run_on(dag(code::VECTOR, executors), &rows).unwrap()), ["'[1,2.5,0]'"]);
}

#[test]
fn a_vector_in_format_2_is_analysed() {
    let info = tipb::ColumnInfo { column_id: 1, tp: code::VECTOR.into(), ..Default::default() };
    let table = tipb::AnalyzeColumnsReq {
        columns_info: vec![encoded(info)],
        sample_size: 1,
        ..Default::default()
    };
    let tp = tipb::analyze_req::AnalyzeType::TypeFullSampling.into();
    let request = tipb::AnalyzeReq { tp, col_req: Some(table), idx_req: None };
    let (key, stored) = (b"t\x80\0\0\0\0\0\0\x01_r\x80\0\0\0\0\0\0\x01", vector("[1]").val);
    let row = (key.to_vec(), [&[128, 0, 1, 0, 0, 0, 1, 8, 0], &stored[..]].concat());
    let response = run(104, encoded(request), vec![&row]).unwrap();
    let collector = tipb::AnalyzeColumnsResp::decode(&response[..]).unwrap().row_collector.unwrap();
    let sample = tipb::RowSample::decode(&collector.samples[0][..]).unwrap();
    assert_eq!(sample.row, [[&[20], &stored[..]].concat()]);
}

#[test]
fn a_set_in_a_chunk_has_its_number_and_names() {
    let set = typed(uint(0b101), |ty| {
        (ty.tp, ty.elems) = (code::SET.into(), ["a", "b", "c"].map(Bytes::from).into())
    });
    let request = tipb::DagRequest {
        encode_type: tipb::EncodeType::TypeChunk.into(),
        ..dag(code::BIGINT, [projection(set)])
    };
    let response = tipb::SelectResponse::decode(&run_on(request, &ints([0])).unwrap()[..]).unwrap();
    assert!(response.chunks[0].rows_data.ends_with(b"\x05\0\0\0\0\0\0\0a,c"));
}
