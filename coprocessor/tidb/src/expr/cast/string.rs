//! Conversions to strings.
use crate::error::{Error, Result};
use crate::session::Session;
use crate::types::{FieldType, Value, code};
use bytes::Bytes;

pub(super) fn to_string(
    value: Value,
    from: &FieldType,
    to: &FieldType,
    session: &mut Session,
) -> Result<Bytes> {
    let text = match (value, from.code) {
        (Value::Int(bits), code::BIT) => {
            let length = from.length.unwrap_or(64).clamp(1, 64).div_ceil(8) as usize;
            Bytes::copy_from_slice(&(bits as u64).to_be_bytes()[8 - length..])
        }
        (Value::String(text), _) => text,
        // Numbers that cancel out have lost their scale, which TiDB keeps.
        (Value::Decimal(zero), _) if zero.is_zero() && zero.scale() == 0 => {
            zero.shown().to_string().into()
        }
        (Value::Int(0), code::YEAR) => "0000".into(),
        (Value::Real(number), code::FLOAT) => (number as f32).to_string().into(),
        (value, _) => value.to_string().into(),
    };
    fit_string(text, to, session)
}

/// Applies the limit of `CHAR(N)` or `BINARY(N)`.
fn fit_string(text: Bytes, to: &FieldType, session: &mut Session) -> Result<Bytes> {
    let Some(length) = to.length.map(|it| it as usize) else { return Ok(text) };
    let sizes = text.utf8_chunks().flat_map(|chunk| {
        chunk.valid().chars().map(char::len_utf8).chain(chunk.invalid().iter().map(|_| 1))
    });
    // TiDB keeps all text as UTF-8, whatever its character set.
    let is_text = !matches!(to.charset, "" | "binary");
    let end = if is_text { sizes.clone().take(length).sum() } else { length.min(text.len()) };
    if end < text.len() {
        let actual = if is_text { sizes.count() } else { text.len() };
        let message = format!("Data Too Long, field len {length}, data len {actual}");
        session.on_truncation(Error::Sql(1406, message))?;
        // A slice would keep the whole text in memory.
        return Ok(Bytes::copy_from_slice(&text[..end]));
    }
    pad(text, to, session)
}

/// Fills a `BINARY(N)` with zeros.
pub(super) fn pad(text: Bytes, ty: &FieldType, session: &mut Session) -> Result<Bytes> {
    let length =
        ty.length.filter(|_| ty.code == code::CHAR && ty.is_binary_string()).unwrap_or(0) as usize;
    if length <= text.len() {
        return Ok(text);
    }
    session.spend(length)?;
    let mut padded = Vec::from(text);
    padded.resize(length, 0);
    Ok(padded.into())
}
