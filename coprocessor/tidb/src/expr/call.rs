//! Applies a function to its arguments, whose kinds the compiler has checked.
use super::cast::Cast;
use super::signature::Function;
use super::{arithmetic, json_path, like};
use crate::error::{Error, Result};
use crate::session::Session;
use crate::types::{Collation, FieldType, Value};
use md5::{Digest, Md5};
use std::mem::take;

static CRC32: crc::Crc<u32> = crc::Crc::<u32>::new(&crc::CRC_32_ISO_HDLC);
const HASH_BYTE_WORK: usize = 3;

pub(super) struct Call {
    pub(super) operation: Operation,
    pub(super) arity: usize,
    /// Of the result.
    pub(super) ty: FieldType,
    pub(super) collation: Collation,
    /// Whether any argument is unsigned.
    pub(super) has_unsigned: bool,
}

pub(super) enum Operation {
    Function(Function),
    Cast(Cast),
    /// `IN` with a sorted list, in which strings have become sort keys.
    InConstants(Vec<Value>),
}

impl Operation {
    pub(super) fn in_constants(list: impl Iterator<Item = Value>, collation: Collation) -> Self {
        let mut list = Vec::from_iter(list.map(|it| it.into_sort_key(collation)));
        list.sort_by(|a, b| a.compare(b, Collation::Binary));
        Self::InConstants(list)
    }
}

/// Returns `None` for NULL. A string must have been converted to a number.
pub(super) fn truth(value: &Value) -> Option<bool> {
    Some(match value {
        Value::Null | Value::String(_) => return None,
        Value::Int(number) => *number != 0,
        Value::Real(number) => *number != 0.0,
        Value::Decimal(number) => !number.is_zero(),
        Value::Time(time) => time.packed != 0,
        Value::Duration(duration) => duration.nanos != 0,
        Value::Json(json) => !json.is_zero(),
    })
}

fn nullable(value: Option<bool>) -> Value {
    value.map_or(Value::Null, Value::from)
}

/// Applies `AND` if `decisive` is false, and `OR` if it is true.
fn connect(arguments: &[Value], decisive: bool) -> Value {
    let truths = [truth(&arguments[0]), truth(&arguments[1])];
    let is_decided = truths.contains(&Some(decisive));
    nullable((is_decided || !truths.contains(&None)).then_some(is_decided == decisive))
}

fn membership(is_found: bool, has_null: bool) -> Value {
    nullable((is_found || !has_null).then_some(is_found))
}

fn choose(arguments: &mut [Value]) -> Value {
    let chosen =
        arguments.chunks_mut(2).find(|pair| pair.len() == 1 || truth(&pair[0]) == Some(true));
    chosen.and_then(|it| it.last_mut()).map(take).unwrap_or_default()
}

fn unquote(text: &bytes::Bytes) -> Result<Value> {
    let [b'"', .., b'"'] = text[..] else { return Ok(Value::String(text.clone())) };
    let unquoted = serde_json::from_slice::<String>(text);
    unquoted.map(|it| Value::String(it.into())).map_err(|_| Error::invalid_json())
}

/// Leaves out the parts that are NULL.
fn join(separator: &[u8], parts: &[Value], session: &mut Session) -> Result<Value> {
    session.spend(separator.len() * parts.len())?;
    let texts = parts
        .iter()
        .filter_map(|it| if let Value::String(text) = it { Some(&text[..]) } else { None });
    Ok(Value::String(Vec::from_iter(texts).join(separator).into()))
}

impl Call {
    pub(super) fn apply(&self, arguments: &mut [Value], session: &mut Session) -> Result<Value> {
        let result = match &self.operation {
            Operation::Function(function) => self.apply_function(*function, arguments, session)?,
            _ if arguments[0].is_null() => Value::Null,
            Operation::Cast(cast) => cast.apply(take(&mut arguments[0]), &self.ty, session)?,
            Operation::InConstants(list) => {
                session.spend(arguments[0].key_work(self.collation))?;
                let key = take(&mut arguments[0]).into_sort_key(self.collation);
                session.spend(key.bytes() * list.len().max(1).ilog2() as usize)?;
                let is_found =
                    list.binary_search_by(|it| it.compare(&key, Collation::Binary)).is_ok();
                membership(is_found, list.first().is_some_and(Value::is_null))
            }
        };
        Ok(if let Value::Int(number) = result { self.ty.int(number) } else { result })
    }

    fn apply_function(
        &self,
        function: Function,
        arguments: &mut [Value],
        session: &mut Session,
    ) -> Result<Value> {
        use Value::{Int, Json, Null, String};
        if self.collation.work_per_byte() > 1 {
            session.spend(arguments.iter().map(|it| it.key_work(self.collation)).sum())?;
        }
        Ok(match (function, &*arguments) {
            (Function::NullSafeEqual, [a, b]) => a.compare(b, self.collation).is_eq().into(),
            (Function::And, _) => connect(arguments, false),
            (Function::Or, _) => connect(arguments, true),
            (Function::IsNull, [a]) => a.is_null().into(),
            (Function::Is { keeps_null: false, truth: wanted }, [a]) => {
                (truth(a) == Some(wanted)).into()
            }
            (Function::If | Function::Case, _) => choose(arguments),
            (Function::Coalesce, _) => {
                arguments.iter_mut().find(|it| !it.is_null()).map(take).unwrap_or_default()
            }
            (Function::In, [a, list @ ..]) if !a.is_null() => {
                session.spend(a.key_work(self.collation) * list.len())?;
                let is_found = list.iter().any(|it| a.compare(it, self.collation).is_eq());
                membership(is_found, list.iter().any(Value::is_null))
            }
            (Function::Join, [String(separator), parts @ ..]) => join(separator, parts, session)?,
            // All functions below return NULL if any argument is NULL.
            (_, all) if all.iter().any(Value::is_null) => Null,
            (Function::Compare(holds), [a, b]) => holds(a.compare(b, self.collation)).into(),
            (Function::Like, [String(text), String(pattern), Int(escape)]) => {
                like::matches(text, pattern, *escape as u32, self.collation, session)?.into()
            }
            (Function::Xor, [a, b]) => (truth(a) != truth(b)).into(),
            (Function::Not, [a]) => (truth(a) == Some(false)).into(),
            (Function::Is { truth: wanted, .. }, [a]) => (truth(a) == Some(wanted)).into(),
            (Function::Arithmetic(operation), [a, b]) => {
                operation.apply(a, b, self.has_unsigned, session)?
            }
            (Function::Negate, [a]) => arithmetic::negate(a)?,
            (Function::Bitwise(operation), [Int(a), Int(b)]) => {
                Int(operation(*a as u64, *b as u64).into())
            }
            (Function::Invert, [Int(a)]) => Int(!a),
            (Function::JsonExtract, [Json(json), paths @ ..]) => {
                json_path::extract(json, paths, session)?
            }
            (Function::JsonType, [Json(json)]) => String(json.type_name().into()),
            (Function::JsonUnquote, [String(text)]) => unquote(text)?,
            (Function::Md5, [String(text)]) => {
                session.spend(HASH_BYTE_WORK * text.len())?;
                String(hex::encode(Md5::digest(text)).into())
            }
            (Function::Crc32, [String(text)]) => {
                session.spend(HASH_BYTE_WORK * text.len())?;
                Int(CRC32.checksum(text).into())
            }
            _ => return Err(Error::wrong_types()),
        })
    }
}
