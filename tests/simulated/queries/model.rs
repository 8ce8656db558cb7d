//! A plain model of queries: one row at a time, in one place, with one type for all numbers. It has its
//! own syntax trees and documents, and shares no parser or arithmetic with the coprocessor.
use bigdecimal::num_bigint::BigInt;
use bigdecimal::{BigDecimal, RoundingMode, ToPrimitive, Zero};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::mem::discriminant;
use troupe_coprocessor::{Aggregate, Function, Order, Plan};
use troupe_types::command::RawChecksum;

/// A value. An array is the last variant, like JSON in the coprocessor, and holds single digits, so that both sort alike.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Datum {
    Null,
    Bool(bool),
    Number(BigDecimal),
    Text(String),
    Pair(u8, u8),
}

#[derive(Clone, Debug)]
pub struct Document {
    pub text: String,
    /// Empty if the text is not a JSON object.
    pub fields: BTreeMap<&'static str, Datum>,
}

#[derive(Clone, Debug)]
pub enum Expr {
    Constant(Datum),
    Key,
    Field(&'static str),
    /// CEL with `$` in place of each operand.
    Call(&'static str, Vec<Expr>),
}

#[derive(Debug, Default)]
pub struct Query {
    pub filter: Option<Expr>,
    /// What to select or to group by.
    pub columns: Vec<Expr>,
    pub aggregates: Option<Vec<(Function, Expr)>>,
    /// Positions of result columns, and whether to sort them in descending order.
    pub order: Vec<(usize, bool)>,
    pub limit: Option<usize>,
}

/// An overflow or a division by zero.
#[derive(Debug, PartialEq, Eq)]
pub struct Failed;

type Row<'a> = (&'a String, &'a Document);

impl Datum {
    pub fn number(number: impl Into<BigDecimal>) -> Self {
        Self::Number(number.into())
    }

    fn int(&self) -> Option<i64> {
        let Self::Number(number) = self else { return None };
        number.to_i64().filter(|_| number.is_integer())
    }
}

/// Writes JSON.
impl fmt::Display for Datum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(truth) => write!(f, "{truth}"),
            Self::Number(number) => f.write_str(&number.normalized().to_plain_string()),
            Self::Text(text) => write!(f, "{text:?}"),
            Self::Pair(a, b) => write!(f, "[{a},{b}]"),
        }
    }
}

impl Expr {
    fn text(&self) -> String {
        match self {
            Self::Constant(number @ Datum::Number(_)) if number.to_string().len() > 15 => {
                format!("decimal('{number}')")
            }
            Self::Constant(constant) => format!("({constant})"),
            Self::Key => "key".to_owned(),
            Self::Field(name) => format!("json.{name}"),
            Self::Call(form, operands) => {
                let mut operands = operands.iter().map(Self::text);
                let parts = form
                    .split('$')
                    .map(|part| part.to_owned() + &operands.next().unwrap_or_default());
                format!("({})", parts.collect::<String>())
            }
        }
    }

    fn eval(&self, row: Row<'_>) -> Result<Datum, Failed> {
        let (form, operands) = match self {
            Self::Constant(constant) => return Ok(constant.clone()),
            Self::Key => return Ok(Datum::Text(row.0.clone())),
            Self::Field(name) => return Ok(row.1.fields.get(name).cloned().unwrap_or(Datum::Null)),
            Self::Call(form, operands) => (*form, operands),
        };
        let first = operands[0].eval(row)?;
        match (form, &first) {
            ("$ && $", Datum::Bool(false)) | ("$ || $", Datum::Bool(true)) => Ok(first),
            ("$ ? $ : $", Datum::Bool(true)) => operands[1].eval(row),
            ("$ ? $ : $", _) => operands[2].eval(row),
            _ if operands.len() == 1 => unary(form, first),
            _ => binary(form, first, operands[1].eval(row)?),
        }
    }
}

fn unary(form: &str, a: Datum) -> Result<Datum, Failed> {
    use Datum::{Bool, Null, Number, Pair, Text};
    Ok(match (form, a) {
        ("$ == null", a) => Bool(a == Null),
        (_, Null) => Null,
        ("-$", a) => return binary("$ - $", Datum::number(0), a),
        ("!$", Bool(a)) => Bool(!a),
        ("$ in [1, 2.5, 'ab']", a @ (Number(_) | Text(_))) => {
            Bool(["1", "2.5", "\"ab\""].contains(&a.to_string().as_str()))
        }
        ("size($)", Text(a)) => Datum::number(a.chars().count() as u64),
        ("size($)", Pair(..)) => Datum::number(2),
        ("$[1]", Pair(_, second)) => Datum::number(second),
        ("$.exists(x, x > 1)", Pair(a, b)) => Bool(a > 1 || b > 1),
        ("$.matches(r'^a.*b\\z')", Text(a)) => Bool(a.starts_with('a') && a.ends_with('b')),
        ("$.substring(1, 2)", Text(a)) => Text(a.chars().skip(1).take(1).collect()),
        ("int($ * 1)", Number(a)) => {
            Datum::number(a.with_scale_round(0, RoundingMode::Down).to_i64().ok_or(Failed)?)
        }
        _ => Null,
    })
}

fn binary(form: &str, a: Datum, b: Datum) -> Result<Datum, Failed> {
    use Datum::{Bool, Null, Number, Text};
    let are_ints = a.int().is_some() && b.int().is_some();
    let order = (a != Null && discriminant(&a) == discriminant(&b)).then(|| a.cmp(&b));
    let compare = |holds: fn(Ordering) -> bool| order.map_or(Null, |order| Bool(holds(order)));
    let checked = |result: BigDecimal| {
        if are_ints && result.to_i64().is_none() { Err(Failed) } else { Ok(Number(result)) }
    };
    Ok(match (form, a, b) {
        ("$ == $", ..) => compare(Ordering::is_eq),
        ("$ != $", ..) => compare(Ordering::is_ne),
        ("$ < $", ..) => compare(Ordering::is_lt),
        ("$ >= $", ..) => compare(Ordering::is_ge),
        ("$ && $", _, Bool(false)) => Bool(false),
        ("$ || $", _, Bool(true)) => Bool(true),
        ("$ && $" | "$ || $", Bool(_), Bool(b)) => Bool(b),
        ("$ + $", Number(a), Number(b)) => checked(a + b)?,
        ("$ - $", Number(a), Number(b)) => checked(a - b)?,
        ("$ * $", Number(a), Number(b)) => checked(a * b)?,
        ("$ / $", Number(a), Number(b)) => Number(divide(&a, &b).ok_or(Failed)?),
        ("$ % $", Number(_), Number(b)) if b.is_zero() => return Err(Failed),
        ("$ % $", Number(a), Number(b)) => {
            Number(BigDecimal::new(whole(&a, 400) % whole(&b, 400), 400))
        }
        ("$ + $", Text(a), Text(b)) => Text(a + &b),
        ("$.contains($)", Text(a), Text(b)) => Bool(a.contains(&b)),
        _ => Null,
    })
}

fn whole(number: &BigDecimal, places: i64) -> BigInt {
    number.with_scale(places).into_bigint_and_scale().0
}

/// Computes 500 decimal places, and rounds them to the documented number.
fn divide(a: &BigDecimal, b: &BigDecimal) -> Option<BigDecimal> {
    let long = BigDecimal::new(whole(a, 900).checked_div(&whole(b, 400))?, 500);
    let places = (20 - a.order_of_magnitude() + b.order_of_magnitude()).clamp(0, 400);
    Some(long.with_scale_round(places, RoundingMode::HalfUp).normalized())
}

fn aggregate(function: Function, argument: &Expr, rows: &[Row<'_>]) -> Result<Datum, Failed> {
    let mut values = rows.iter().map(|row| argument.eval(*row)).collect::<Result<Vec<_>, _>>()?;
    values.retain(|value| *value != Datum::Null);
    let numbers = values
        .iter()
        .filter_map(|it| if let Datum::Number(number) = it { Some(number) } else { None });
    let numbers: Vec<&BigDecimal> = numbers.collect();
    let (n, sum) =
        (BigDecimal::from(numbers.len() as u64), numbers.iter().copied().sum::<BigDecimal>());
    // The sum of the squared differences of all pairs is n² times the variance.
    let spread = || {
        let pairs = numbers
            .iter()
            .enumerate()
            .flat_map(|(i, a)| numbers[..i].iter().map(move |b| (*a - *b).square()));
        pairs.sum::<BigDecimal>()
    };
    let bits = |combine: fn(i64, i64) -> i64| {
        values.iter().filter_map(Datum::int).reduce(combine).map(Datum::number)
    };
    let result = match function {
        Function::Count => Some(Datum::number(values.len() as u64)),
        Function::Distinct => {
            Some(Datum::number(values.iter().collect::<BTreeSet<_>>().len() as u64))
        }
        Function::Sum => (!numbers.is_empty()).then_some(Datum::Number(sum)),
        Function::Avg => divide(&sum, &n).map(Datum::Number),
        Function::VarPop => divide(&spread(), &n.square()).map(Datum::Number),
        Function::VarSamp => divide(&spread(), &(n.square() - n)).map(Datum::Number),
        Function::Wasm => unreachable!("the model has no modules"),
        Function::Min => values.iter().min().cloned(),
        Function::Max => values.iter().max().cloned(),
        Function::First => values.first().cloned(),
        Function::BitAnd => bits(|a, b| a & b),
        Function::BitOr => bits(|a, b| a | b),
        Function::BitXor => bits(|a, b| a ^ b),
        Function::Checksum => {
            let mut checksum = RawChecksum::default();
            rows.iter()
                .for_each(|(key, document)| checksum.add(key.as_bytes(), document.text.as_bytes()));
            Some(Datum::Text(format!("{:016x}", checksum.xor)))
        }
    };
    Ok(result.unwrap_or(Datum::Null))
}

impl Query {
    pub fn plan(&self) -> Plan {
        let mut plan = Plan { filter: self.filter.as_ref().map(Expr::text), ..Plan::default() };
        let columns = if self.aggregates.is_some() { &mut plan.group_by } else { &mut plan.select };
        columns.extend(self.columns.iter().map(Expr::text));
        for (function, argument) in self.aggregates.iter().flatten() {
            let argument = (*function != Function::Checksum).then(|| argument.text());
            plan.aggregates.push(Aggregate { function: *function, argument });
        }
        let names = plan.columns();
        let order_by = self
            .order
            .iter()
            .map(|&(column, descending)| Order { by: names[column].clone(), descending });
        Plan { order_by: order_by.collect(), limit: self.limit.map(|limit| limit as u64), ..plan }
    }

    /// Returns the result for `rows`, which are in key order.
    pub fn run<'a>(&self, rows: impl Iterator<Item = Row<'a>>) -> Result<Vec<Vec<Datum>>, Failed> {
        let (mut result, mut groups) = (Vec::new(), BTreeMap::<Vec<Datum>, Vec<Row<'_>>>::new());
        for row in rows {
            if self.order.is_empty() && Some(result.len()) == self.limit {
                break;
            }
            if self.filter.as_ref().map_or(Ok(Datum::Bool(true)), |filter| filter.eval(row))?
                != Datum::Bool(true)
            {
                continue;
            }
            let values =
                self.columns.iter().map(|column| column.eval(row)).collect::<Result<_, _>>()?;
            match self.aggregates {
                Some(_) => groups.entry(values).or_default().push(row),
                None => result.push(values),
            }
        }
        if self.columns.is_empty() {
            groups.entry(Vec::new()).or_default();
        }
        for (mut values, rows) in groups {
            for (function, argument) in self.aggregates.iter().flatten() {
                values.push(aggregate(*function, argument, &rows)?);
            }
            result.push(values);
        }
        // The sort is stable, so ties stay in the order of keys or groups.
        for &(column, descending) in self.order.iter().rev() {
            result.sort_by(|a, b| {
                if descending { b[column].cmp(&a[column]) } else { a[column].cmp(&b[column]) }
            });
        }
        result.truncate(self.limit.unwrap_or(usize::MAX));
        Ok(result)
    }
}
