//! Operators and functions of one or two values. An operand of the wrong type makes the result null.
use super::Fuel;
use crate::document;
use crate::error::Fault;
use crate::number::Number;
use crate::value::Value;
use cel::common::ast::operators;
use memchr::memmem;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::mem::discriminant;

pub(super) type Unary = fn(&Value) -> Result<Value, Fault>;
pub(super) type Binary = fn(&Value, &Value) -> Result<Value, Fault>;

/// The functions that users can call, for error messages.
pub(super) const NAMES: &[&str] = &[
    "has",
    "size",
    "int",
    "decimal",
    "double",
    "string",
    "contains",
    "startsWith",
    "endsWith",
    "indexOf",
    "substring",
    "lowerAscii",
    "upperAscii",
    "matches",
    "exists",
    "all",
];

pub(super) fn unary(name: &str) -> Option<Unary> {
    Some(match name {
        operators::LOGICAL_NOT => |a| Ok(truth(a.as_bool().map(|it| !it))),
        operators::NEGATE => |a| arithmetic(&Value::int(0), a, Number::subtract),
        "size" => |a| Ok(size(a).map_or(Value::Null, Value::count)),
        "int" => |a| number(a).map_or(Ok(Value::Null), |it| it.truncate().map(Value::Number)),
        "decimal" | "double" => |a| Ok(number(a).map_or(Value::Null, Value::Number)),
        "string" => |a| Ok(string(a)),
        "lowerAscii" => |a| Ok(text(a.as_text().map(<[u8]>::to_ascii_lowercase))),
        "upperAscii" => |a| Ok(text(a.as_text().map(<[u8]>::to_ascii_uppercase))),
        _ => return None,
    })
}

pub(super) fn binary(name: &str) -> Option<Binary> {
    Some(match name {
        operators::EQUALS => |a, b| compare(a, b, Ordering::is_eq),
        operators::NOT_EQUALS => |a, b| compare(a, b, Ordering::is_ne),
        operators::LESS => |a, b| compare(a, b, Ordering::is_lt),
        operators::LESS_EQUALS => |a, b| compare(a, b, Ordering::is_le),
        operators::GREATER => |a, b| compare(a, b, Ordering::is_gt),
        operators::GREATER_EQUALS => |a, b| compare(a, b, Ordering::is_ge),
        operators::ADD => add,
        operators::SUBSTRACT => |a, b| arithmetic(a, b, Number::subtract),
        operators::MULTIPLY => |a, b| arithmetic(a, b, Number::multiply),
        operators::DIVIDE => |a, b| arithmetic(a, b, Number::divide),
        operators::MODULO => |a, b| arithmetic(a, b, Number::remainder),
        operators::INDEX => index,
        "contains" => |a, b| test_texts(a, b, |a, b| memmem::find(a, b).is_some()),
        "startsWith" => |a, b| test_texts(a, b, <[u8]>::starts_with),
        "endsWith" => |a, b| test_texts(a, b, <[u8]>::ends_with),
        "indexOf" => index_of,
        "substring" => suffix,
        _ => return None,
    })
}

/// Returns whether the function `name` compares two values, so that both must have one type.
pub(super) fn is_comparison(name: &str) -> bool {
    use operators::{EQUALS, GREATER, GREATER_EQUALS, LESS, LESS_EQUALS, NOT_EQUALS};
    [EQUALS, NOT_EQUALS, LESS, LESS_EQUALS, GREATER, GREATER_EQUALS].contains(&name)
        || ["contains", "startsWith", "endsWith"].contains(&name)
}

pub(super) fn is_null(value: &Value) -> Result<Value, Fault> {
    Ok(Value::Bool(value.is_null()))
}

pub(super) fn is_not_null(value: &Value) -> Result<Value, Fault> {
    Ok(Value::Bool(!value.is_null()))
}

/// Returns whether `wanted` is one of `constants`, or null if none has its type, as `==` would.
pub(super) fn is_among(wanted: &Value, constants: &BTreeSet<Value>) -> Value {
    let mut neighbours =
        constants.range(wanted..).take(1).chain(constants.range(..wanted).next_back());
    truth(neighbours.any(|it| is_comparable(wanted, it)).then(|| constants.contains(wanted)))
}

/// Returns whether an array has the element `wanted`, or an object has a member of that name.
pub(super) fn is_in(wanted: &Value, container: &Value, fuel: &Fuel) -> Result<Value, Fault> {
    let (Value::Json(json), false) = (container, wanted.is_null()) else { return Ok(Value::Null) };
    let Some(elements) = document::elements(json) else {
        return Ok(truth(wanted.as_text().map(|name| document::member(json, name).is_some())));
    };
    fuel.burn((elements.len() * size_of::<Value>()) as u64)?;
    Ok(Value::Bool(elements.into_iter().any(|it| document::value_of(it) == *wanted)))
}

/// Returns an element of an array or a member of an object.
pub(super) fn index(container: &Value, at: &Value) -> Result<Value, Fault> {
    let found = match (container, at) {
        (Value::Json(json), Value::Text(name)) => document::member(json, name),
        (Value::Json(json), at) => {
            position(at).and_then(|at| document::elements(json)?.get(at).copied())
        }
        _ => None,
    };
    Ok(found.map_or(Value::Null, document::value_of))
}

/// Returns the first `end` characters.
pub(super) fn prefix(whole: &Value, end: &Value) -> Result<Value, Fault> {
    Ok(text(split(whole, end).map(|(before, _)| before.to_vec())))
}

/// Returns all but the first `start` characters.
pub(super) fn suffix(whole: &Value, start: &Value) -> Result<Value, Fault> {
    Ok(text(split(whole, start).map(|(_, after)| after.to_vec())))
}

fn truth(truth: Option<bool>) -> Value {
    truth.map_or(Value::Null, Value::Bool)
}

fn text(text: Option<Vec<u8>>) -> Value {
    text.map_or(Value::Null, Value::Text)
}

fn position(value: &Value) -> Option<usize> {
    value.as_int()?.try_into().ok()
}

fn is_comparable(a: &Value, b: &Value) -> bool {
    !a.is_null() && discriminant(a) == discriminant(b)
}

fn compare(a: &Value, b: &Value, holds: impl Fn(Ordering) -> bool) -> Result<Value, Fault> {
    Ok(truth(is_comparable(a, b).then(|| holds(a.cmp(b)))))
}

fn arithmetic(
    a: &Value,
    b: &Value,
    operation: impl Fn(&Number, &Number) -> Result<Number, Fault>,
) -> Result<Value, Fault> {
    match (a, b) {
        (Value::Number(a), Value::Number(b)) => operation(a, b).map(Value::Number),
        _ => Ok(Value::Null),
    }
}

fn add(a: &Value, b: &Value) -> Result<Value, Fault> {
    match (a, b) {
        (Value::Text(a), Value::Text(b)) => Ok(Value::Text([a.as_slice(), b].concat())),
        _ => arithmetic(a, b, Number::add),
    }
}

fn size(value: &Value) -> Option<usize> {
    match value {
        Value::Text(text) => Some(characters(text).count()),
        Value::Json(json) => document::elements(json).map(|all| all.len()).or_else(|| {
            let mut members = 0;
            document::visit_members(json, |_, _| members += 1).then_some(members)
        }),
        Value::Null | Value::Bool(_) | Value::Number(_) => None,
    }
}

/// Returns a number, or the number that a string contains.
fn number(value: &Value) -> Option<Number> {
    match value {
        Value::Number(number) => Some(number.clone()),
        // Unlike JSON, this allows leading zeros in integers, which are common in keys.
        Value::Text(text) => match (str::from_utf8(text).ok()?.parse(), document::parse(text)) {
            (Ok(int), _) => Some(Number::Int(int)),
            (Err(_), Value::Number(number)) => Some(number),
            (Err(_), _) => None,
        },
        Value::Null | Value::Bool(_) | Value::Json(_) => None,
    }
}

fn string(value: &Value) -> Value {
    match value {
        Value::Null | Value::Text(_) => value.clone(),
        Value::Bool(truth) => Value::Text(truth.to_string().into()),
        Value::Number(number) => Value::Text(number.to_string().into()),
        Value::Json(json) => Value::Text(json.clone().into()),
    }
}

fn test_texts(a: &Value, b: &Value, holds: impl Fn(&[u8], &[u8]) -> bool) -> Result<Value, Fault> {
    Ok(truth(a.as_text().zip(b.as_text()).map(|(a, b)| holds(a, b))))
}

fn index_of(whole: &Value, part: &Value) -> Result<Value, Fault> {
    let Some((whole, part)) = whole.as_text().zip(part.as_text()) else { return Ok(Value::Null) };
    let found = memmem::find(whole, part);
    Ok(found.map_or(Value::int(-1), |at| Value::count(characters(&whole[..at]).count())))
}

/// Splits a string after `at` characters, or at its end if it is shorter.
fn split<'a>(whole: &'a Value, at: &Value) -> Option<(&'a [u8], &'a [u8])> {
    let whole = whole.as_text()?;
    Some(whole.split_at(characters(whole).nth(position(at)?).unwrap_or(whole.len())))
}

/// Returns the offset of each character. A byte that is not valid UTF-8 counts as one.
fn characters(text: &[u8]) -> impl Iterator<Item = usize> {
    let lengths = text.utf8_chunks().flat_map(|chunk| {
        chunk.valid().chars().map(char::len_utf8).chain(chunk.invalid().iter().map(|_| 1))
    });
    lengths.scan(0, |next, length| Some(std::mem::replace(next, *next + length)))
}
