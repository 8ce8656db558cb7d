//! Plans from queries, and results that hold the coprocessor's values.
use super::Gateway;
use serde::ser::Error as _;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use troupe_coprocessor::{Aggregate, Function, IndexChoice, Number, Order, Plan, Row, Value};
use troupe_json::bytes::{BytesOut, Enc};
use troupe_json::convert::Convert;
use troupe_json::error::Problem;
pub use troupe_json::query::*;
use troupe_json::reply::Decimal;
use troupe_json::strict::unknown;
use troupe_types::Code;
use utoipa::ToSchema;

impl Convert<&mut QueryBody, Gateway> for Result<Plan, Problem> {
    fn convert(body: &mut QueryBody) -> Self {
        let list = |expressions: Option<Expressions>| match expressions {
            Some(Expressions::One(one)) => vec![one],
            Some(Expressions::Many(many)) => many,
            None => Vec::new(),
        };
        let order = |sort| match sort {
            SortBy::Ascending(by) => Order { by, descending: false },
            SortBy::Descending { desc: by } => Order { by, descending: true },
        };
        Ok(Plan {
            sample: body.sample,
            filter: body.filter.take(),
            select: list(body.select.take()),
            group_by: list(body.group_by.take()),
            aggregates: body.agg.drain(..).map(aggregate).collect::<Result<_, _>>()?,
            order_by: match body.order_by.take() {
                Some(SortOrder::One(one)) => vec![order(one)],
                Some(SortOrder::Many(many)) => many.into_iter().map(order).collect(),
                None => Vec::new(),
            },
            limit: body.limit,
            index: match body.index.take() {
                Some(IndexHint::Name(name)) => IndexChoice::Named(name),
                Some(IndexHint::Allowed(false)) => IndexChoice::None,
                Some(IndexHint::Allowed(true)) | None => IndexChoice::Automatic,
            },
            skips_cache: body.cache == Some(false),
            modules: BTreeMap::new(),
        })
    }
}

fn aggregate(mut call: BTreeMap<String, Argument>) -> Result<Aggregate, Problem> {
    let Some((name, argument)) = call.pop_first().filter(|_| call.is_empty()) else {
        let detail = "each entry of `agg` must have one field, as in {\"sum\":\"json.total\"}";
        return Err(Problem::new(Code::PlanInvalid, detail));
    };
    let argument = match argument {
        Argument::Expression(text) => Some(text),
        Argument::None {} => None,
    };
    if name.starts_with("wasm.") {
        let call = format!("{name}({})", argument.unwrap_or_default());
        return Ok(Aggregate { function: Function::Wasm, argument: Some(call) });
    }
    let function = Function::ALL.into_iter().find(|function| function.name() == name);
    let function =
        function.ok_or_else(|| unknown("function", &name, &Function::ALL.map(Function::name)))?;
    Ok(Aggregate { function, argument })
}

/// The result of a query.
#[derive(Serialize, ToSchema)]
pub struct QueryResult {
    /// The name of each column.
    pub columns: Vec<String>,
    pub rows: Vec<ResultRow>,
    /// Timestamp of the snapshot.
    #[schema(value_type = String)]
    pub read_ts: Decimal,
    /// Signs that the result may not be what was meant. Absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub notices: Vec<QueryNotice>,
    /// With `page_size`: the `cursor` for the next page. Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub explain: Option<Explanation>,
}

/// One value for each column. Numbers are exact, and may have more digits than a float can hold. A
/// string that is not UTF-8 is `{"b64":…}`.
#[derive(ToSchema)]
#[schema(value_type = Vec<serde_json::Value>)]
pub struct ResultRow(pub Row);

impl Serialize for ResultRow {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.0.iter().map(ResultValue))
    }
}

struct ResultValue<'a>(&'a Value);

impl Serialize for ResultValue<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let verbatim = |json: &str, to| {
            serde_json::from_str::<&RawValue>(json).map_err(S::Error::custom)?.serialize(to)
        };
        match self.0 {
            Value::Null => to.serialize_none(),
            Value::Bool(truth) => to.serialize_bool(*truth),
            Value::Number(Number::Int(int)) => to.serialize_i64(*int),
            Value::Number(decimal) => verbatim(&decimal.to_string(), to),
            Value::Text(text) => BytesOut::key(text.clone().into(), Enc::Utf8OrAuto).serialize(to),
            Value::Json(json) => verbatim(json, to),
        }
    }
}
