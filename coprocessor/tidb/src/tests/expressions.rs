//! Builds and evaluates expressions for the other tests.
use super::*;
use crate::session::Session;
use crate::types::{self, FieldType, Json, Kind, Time, TimeType, Value, Vector, flag};

pub(super) fn of_type(tp: u8) -> Option<tipb::FieldType> {
    Some(tipb::FieldType {
        tp: tp.into(),
        flen: -1,
        decimal: -1,
        collate: -46,
        charset: "utf8mb4".into(),
        ..Default::default()
    })
}

pub(super) fn leaf(of: ExprType, tp: u8, val: &[u8]) -> tipb::Expr {
    tipb::Expr {
        tp: of.into(),
        val: val.to_vec().into(),
        field_type: of_type(tp),
        ..Default::default()
    }
}

pub(super) fn int(number: i64) -> tipb::Expr {
    leaf(ExprType::Int64, code::BIGINT, &(number ^ i64::MIN).to_be_bytes())
}

pub(super) fn text(text: &str) -> tipb::Expr {
    leaf(ExprType::String, code::VARCHAR, text.as_bytes())
}

/// Refers to the only column.
pub(super) fn column() -> tipb::Expr {
    tipb::Expr { tp: ExprType::ColumnRef.into(), ..int(0) }
}

pub(super) fn call(
    name: &str,
    tp: u8,
    arguments: impl IntoIterator<Item = tipb::Expr>,
) -> tipb::Expr {
    let mut all = include_str!("../../data/signatures.txt").split_whitespace();
    let sig = all.find_map(|it| it.strip_suffix(name)?.strip_suffix('=')?.parse().ok()).unwrap();
    let children = arguments.into_iter().map(encoded).collect();
    tipb::Expr { sig, children, ..leaf(ExprType::ScalarFunc, tp, &[]) }
}

pub(super) fn typed(mut expr: tipb::Expr, change: impl FnOnce(&mut tipb::FieldType)) -> tipb::Expr {
    change(expr.field_type.as_mut().unwrap());
    expr
}

pub(super) fn null(tp: u8) -> tipb::Expr {
    leaf(ExprType::Null, tp, &[])
}

pub(super) fn uint(number: u64) -> tipb::Expr {
    typed(leaf(ExprType::Uint64, code::BIGINT, &number.to_be_bytes()), |ty| {
        ty.flag = flag::UNSIGNED
    })
}

pub(super) fn binary(bytes: &[u8]) -> tipb::Expr {
    typed(leaf(ExprType::Bytes, code::VARCHAR, bytes), |ty| {
        (ty.collate, ty.charset) = (-63, "binary".into())
    })
}

/// A constant is encoded as a datum without its flag.
fn constant(of: ExprType, tp: u8, value: Value) -> tipb::Expr {
    let mut datum = Vec::new();
    datum::put(&value, &FieldType::plain(tp, 0), &mut datum);
    leaf(of, tp, &datum[1..])
}

pub(super) fn real(number: f64) -> tipb::Expr {
    constant(ExprType::Float64, code::DOUBLE, number.into())
}

pub(super) fn decimal(text: &str) -> tipb::Expr {
    let (number, _) = Decimal::parse(text.as_bytes()).unwrap();
    constant(ExprType::MysqlDecimal, code::DECIMAL, Value::Decimal(number))
}

fn session_for(request: &tipb::DagRequest) -> Session {
    Session::new(request, None, ENVIRONMENT).unwrap()
}

fn with_precision_of(text: &str, expr: tipb::Expr) -> tipb::Expr {
    typed(expr, |ty| ty.decimal = text.split_once('.').map_or(0, |(_, it)| it.len() as i32))
}

pub(super) fn datetime(text: &str) -> tipb::Expr {
    let time = Time::parse(text, TimeType::DateTime, 6, &mut session_for(&Default::default()));
    with_precision_of(
        text,
        constant(ExprType::MysqlTime, code::DATETIME, Value::Time(time.unwrap())),
    )
}

pub(super) fn date(text: &str) -> tipb::Expr {
    typed(datetime(text), |ty| ty.tp = code::DATE.into())
}

pub(super) fn duration(text: &str) -> tipb::Expr {
    let parsed = types::Duration::parse(text, 6, false, &mut session_for(&Default::default()));
    let value = Value::Duration(parsed.unwrap());
    with_precision_of(text, constant(ExprType::MysqlDuration, code::DURATION, value))
}

pub(super) fn json(text: &str) -> tipb::Expr {
    constant(ExprType::MysqlJson, code::JSON, Json::parse(text.as_bytes()).unwrap().into())
}

pub(super) fn vector(text: &str) -> tipb::Expr {
    let elements: Vec<f32> = serde_json::from_str(text).unwrap();
    let mut stored = (elements.len() as u32).to_le_bytes().to_vec();
    stored.extend(elements.iter().flat_map(|it| it.to_le_bytes()));
    leaf(ExprType::TiDbVectorFloat32, code::VECTOR, &stored)
}

/// Evaluates `expr` with the given settings. Returns the result as text, and the codes of the warnings.
pub(super) fn evaluate_in(
    settings: tipb::DagRequest,
    expr: tipb::Expr,
) -> Result<(String, Vec<i32>), Error> {
    let (ty, zone) =
        (FieldType::new(expr.field_type.clone().unwrap())?, session_for(&settings).zone);
    let tipb::DagRequest { executors, output_offsets, .. } = dag(code::BIGINT, [projection(expr)]);
    let request = tipb::DagRequest { executors, output_offsets, ..settings };
    let encoded = run_on(request, &[vec![datum::NULL]])?;
    let response = tipb::SelectResponse::decode(&encoded[..]).unwrap();
    let (datum, precision) = (&response.chunks[0].rows_data[..], ty.precision());
    let shown = match (ty.kind, datum::int(datum), &datum[1..]) {
        (.., []) => "NULL".to_owned(),
        (Kind::Int, Some(bits), _) => ty.int(bits.into()).to_string(),
        (Kind::Real, _, bits) => datum::ordered_real(bits.try_into().unwrap()).to_string(),
        (Kind::Time, Some(bits), _) => {
            Time::from_stored(bits as u64, ty.time_type(), precision, &zone).unwrap().to_string()
        }
        (Kind::Duration, Some(nanos), _) => types::Duration { nanos, precision }.to_string(),
        (Kind::Json, _, stored) => Json::decode(stored).unwrap().to_string(),
        (Kind::Vector, _, stored) => Vector::decode(stored).unwrap().to_string(),
        _ => values_in(&encoded).concat(),
    };
    Ok((shown, response.warnings.iter().map(|it| it.code).collect()))
}

/// Evaluates `expr` so that truncation is an error.
pub(super) fn evaluate(expr: tipb::Expr) -> Result<String, Error> {
    Ok(evaluate_in(Default::default(), expr)?.0)
}

/// Evaluates `expr` so that truncation is a warning.
pub(super) fn evaluate_with_warnings(expr: tipb::Expr) -> (String, Vec<i32>) {
    evaluate_in(tipb::DagRequest { flags: SELECT, ..Default::default() }, expr).unwrap()
}
