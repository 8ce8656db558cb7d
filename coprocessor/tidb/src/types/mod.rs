//! MySQL's types and values, as TiDB defines them.
pub(crate) mod charset;
mod collation;
mod column;
mod decimal;
mod digits;
mod duration;
mod field;
mod json;
mod time;
mod value;
mod vector;
mod weights;

pub(crate) use collation::Collation;
pub(crate) use column::{Column, Values};
pub(crate) use decimal::{Decimal, Loss, MAX_SCALE};
pub(crate) use duration::Duration;
pub(crate) use field::{FieldType, Kind, code, flag};
pub(crate) use json::Json;
pub(crate) use time::{Time, TimeType};
pub(crate) use value::Value;
pub(crate) use vector::Vector;
