//! Builds requests for the tests. `tests/clients/go/compare` checks far more against a running TiKV.
mod batches;
mod collation;
mod executors;
mod expressions;
mod limits;
mod numbers;
mod patterns;
mod quick;
mod recorded;
mod signatures;
mod string;
mod values;
mod wire;

use crate::codec::datum;
use crate::tipb::{self, ExecType, ExprType};
use crate::types::{Decimal, code};
use crate::{Environment, Error, Row, Task};
use bytes::Bytes;
use expressions::*;
use prost::Message;
use std::time::Duration;
use troupe_types::Timestamp;

const DAG: i64 = 103;
/// The flags that TiDB sends for a `SELECT`.
const SELECT: u64 = 0b1_1110_0010;
const ENVIRONMENT: Environment = Environment {
    read_ts: Timestamp(1 << 58),
    max_bytes: 1 << 20,
    page_rows: None,
    is_stream: false,
};

type Pair = (Vec<u8>, Vec<u8>);

/// Returns a seeded source of numbers below a limit.
fn random_below() -> impl FnMut(usize) -> usize {
    let mut counter = 0_u64;
    move |limit| {
        counter += 1;
        mur3::murmurhash3_x64_128(&counter.to_le_bytes(), 0).0 as usize % limit
    }
}

fn encoded(message: impl Message) -> Bytes {
    message.encode_to_vec().into()
}

fn run(kind: i64, request: Bytes, mut pairs: Vec<&Pair>) -> Result<Vec<u8>, Error> {
    let mut task = Task::new(kind, request, ENVIRONMENT)?;
    if task.is_reverse() {
        pairs.reverse();
    }
    while !pairs.is_empty() && !task.is_done() {
        let count = task.add(pairs.iter().map(|(key, value)| Row { key, value, commit_ts: 1 }))?;
        pairs.drain(..count);
    }
    task.respond(Duration::ZERO)
}

/// Shows each value of a response in the default encoding, however its datum encodes it.
fn values_in(response: &[u8]) -> Vec<String> {
    let show = |it: &[u8]| match (datum::int(it), datum::string(it), it) {
        (Some(number), ..) => number.to_string(),
        (_, Some(text), _) => format!("'{}'", text.escape_ascii()),
        (.., [datum::NULL]) => "NULL".to_owned(),
        (.., [6, stored @ ..]) => Decimal::decode(stored).unwrap().to_string(),
        _ => hex::encode(it),
    };
    let mut values = Vec::new();
    for chunk in tipb::SelectResponse::decode(response).unwrap().chunks {
        let mut rest = &chunk.rows_data[..];
        values.extend(std::iter::from_fn(|| datum::take(&mut rest)).map(show));
    }
    values
}

fn projection(expr: tipb::Expr) -> tipb::Executor {
    let projection = Some(tipb::Expressions { exprs: vec![encoded(expr)] });
    tipb::Executor { tp: ExecType::TypeProjection.into(), projection, ..Default::default() }
}

/// Scans a table with one column of the type `tp`, and returns the first column after `executors`.
fn dag(tp: u8, executors: impl IntoIterator<Item = tipb::Executor>) -> tipb::DagRequest {
    let info =
        tipb::ColumnInfo { column_id: 1, tp: tp.into(), collation: -46, ..Default::default() };
    let tbl_scan = Some(tipb::TableScan { columns: vec![encoded(info)], ..Default::default() });
    let all = [tipb::Executor { tbl_scan, ..Default::default() }].into_iter().chain(executors);
    tipb::DagRequest {
        executors: all.map(encoded).collect(),
        output_offsets: vec![0],
        ..Default::default()
    }
}

/// Runs `request` on rows that each hold one of `datums`.
fn run_on(request: tipb::DagRequest, datums: &[Vec<u8>]) -> Result<Vec<u8>, Error> {
    let key = b"t\x80\0\0\0\0\0\0\x01_r\x80\0\0\0\0\0\0\x01";
    let pairs = Vec::from_iter(datums.iter().map(|it| (key.to_vec(), [&[8, 2], &it[..]].concat())));
    run(DAG, encoded(request), pairs.iter().collect())
}

fn string_datum(text: &[u8]) -> Vec<u8> {
    let mut datum = Vec::new();
    datum::put_string(text, &mut datum);
    datum
}

fn int_datum(number: i64, is_unsigned: bool) -> Vec<u8> {
    let mut datum = Vec::new();
    datum::put_int(number, is_unsigned, &mut datum);
    datum
}

#[test]
fn what_is_not_supported_is_named() {
    let join = tipb::Executor { tp: ExecType::TypeJoin.into(), ..Default::default() };
    let in_big5 = typed(text("a"), |ty| ty.collate = -1);
    let aggregation =
        Some(tipb::Aggregation { group_by: vec![encoded(in_big5)], agg_func: Vec::new() });
    let by_big5 =
        tipb::Executor { tp: ExecType::TypeAggregation.into(), aggregation, ..Default::default() };
    let agg_func = vec![encoded(tipb::Expr { tp: ExprType::GroupConcat.into(), ..int(0) })];
    let aggregation = Some(tipb::Aggregation { agg_func, group_by: Vec::new() });
    let concat =
        tipb::Executor { tp: ExecType::TypeAggregation.into(), aggregation, ..Default::default() };
    for (request, name) in [
        (
            dag(code::BIGINT, [projection(call("Sleep", code::VARCHAR, [text("a")]))]),
            "the function Sleep",
        ),
        (dag(code::BIGINT, [by_big5]), "the collation 1"),
        (dag(code::BIGINT, [join]), "the executor Join"),
        (dag(code::BIGINT, [concat]), "the aggregate GroupConcat"),
        (dag(200, []), "the type 200"),
    ] {
        assert_eq!(run_on(request, &[]), Err(Error::unsupported(name)));
    }
}

#[test]
fn the_inputs_that_crash_tikv_have_their_answers() {
    assert_eq!(evaluate(call("ModInt", code::BIGINT, [int(i64::MIN), int(-1)])).unwrap(), "0");
    let empty_array = leaf(ExprType::MysqlJson, 245, &[3, 0, 0, 0, 0, 8, 0, 0, 0]);
    assert_eq!(
        evaluate(call("JsonExtractSig", 245, [empty_array, text("$[1 to 2]")])).unwrap(),
        "NULL"
    );
    let nothing = tipb::Executor { tp: ExecType::TypeLimit.into(), ..Default::default() };
    assert!(
        values_in(&run_on(dag(code::BIGINT, [nothing]), &[int_datum(1, false)]).unwrap())
            .is_empty()
    );
}

#[test]
fn a_binary_literal_is_fitted_to_the_digits_of_a_float() {
    let mut literal = text("abcd");
    let ty = literal.field_type.as_mut().unwrap();
    (ty.collate, ty.charset) = (-63, "binary".into());
    let mut cast = call("CastStringAsReal", code::DOUBLE, [literal]);
    cast.field_type =
        Some(tipb::FieldType { flen: 8, decimal: 2, ..of_type(code::DOUBLE).unwrap() });
    let request = dag(code::BIGINT, [projection(call("CastRealAsString", code::VARCHAR, [cast]))]);
    let response =
        run_on(tipb::DagRequest { flags: 1 << 1 | 1 << 6, ..request }, &[vec![datum::NULL]]);
    assert_eq!(values_in(&response.unwrap()), ["'999999.99'"]);
}

#[test]
fn a_timestamp_in_the_hour_that_repeats_comes_back_unchanged() {
    // Both 00:30 and 01:30 UTC on 2024-10-27 are 02:30 in Berlin.
    let stored = [0, 1].map(|hour| (2024 * 13 + 10) << 46 | 27 << 41 | hour << 36 | 30 << 30);
    let in_berlin = |executors: Vec<_>| {
        let request = tipb::DagRequest {
            time_zone_name: "Europe/Berlin".into(),
            ..dag(code::TIMESTAMP, executors)
        };
        values_in(&run_on(request, &stored.map(|it| int_datum(it, true))).unwrap())
    };
    assert_eq!(in_berlin(Vec::new()), stored.map(|it| it.to_string()));
    let as_text = projection(call("CastTimeAsString", code::VARCHAR, [column()]));
    assert_eq!(in_berlin(vec![as_text]), ["'2024-10-27 02:30:00'"; 2]);
}

#[test]
fn a_chunk_has_a_bitmap_and_offsets() {
    let request = tipb::DagRequest {
        encode_type: tipb::EncodeType::TypeChunk.into(),
        ..dag(code::VARCHAR, [])
    };
    let response =
        run_on(request, &[string_datum(b"ab"), vec![datum::NULL], string_datum(b"c")]).unwrap();
    let offsets = [0_u64, 2, 2, 3].map(u64::to_le_bytes).concat();
    let expected = [&[3, 0, 0, 0, 1, 0, 0, 0, 0b101], &offsets[..], b"abc"].concat();
    assert_eq!(tipb::SelectResponse::decode(&response[..]).unwrap().chunks[0].rows_data, expected);
}

#[test]
fn a_select_warns_where_a_strict_statement_fails() {
    let run_with = |flags| {
        let cast = projection(call("CastStringAsInt", code::BIGINT, [column()]));
        let request =
            tipb::DagRequest { flags, max_warning_count: Some(1), ..dag(code::VARCHAR, [cast]) };
        run_on(request, &[string_datum(b"12abc"), string_datum(b"x")])
    };
    let message = "Truncated incorrect INTEGER value: '12abc'".to_owned();
    assert_eq!(run_with(0), Err(Error::Sql(1292, message.clone())));
    let response = run_with(1 << 1).unwrap();
    assert_eq!(values_in(&response), ["12", "0"]);
    let response = tipb::SelectResponse::decode(&response[..]).unwrap();
    assert_eq!(
        (response.warnings, response.warning_count),
        (vec![tipb::Error { code: 1292, msg: message }], Some(2))
    );
}
