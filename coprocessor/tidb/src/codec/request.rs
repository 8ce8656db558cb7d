//! Decodes the messages of a request within bounded memory.
//!
//! Two bytes of a repeated field decode to 32. Yet a request with a long `IN` list or a large constant
//! has many megabytes. So only the fields that lead to expressions may be large, and their entries
//! are counted before anything is decoded.
use crate::error::{Error, Result};
use bytes::Bytes;
use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

/// Maximum size of all other fields of a message.
const MAX_PLAIN_BYTES: usize = 2 << 20;
const MAX_ENTRIES: usize = 1 << 20;

/// The numbers of the fields that may be large, for each level of a message.
type LargeFields = &'static [&'static [u32]];

pub(crate) const DAG: LargeFields = &[&[2]];
/// In field 3 of a projection, TiDB repeats the executor before it.
pub(crate) const EXECUTOR: LargeFields = &[&[4, 5, 6, 13], &[1, 2, 3]];
pub(crate) const EXPRESSION: LargeFields = &[&[2, 3]];
pub(crate) const PLAIN: LargeFields = &[&[]];

#[derive(Default)]
struct Size {
    entries: usize,
    plain_bytes: usize,
}

impl Size {
    fn add(&mut self, mut message: &[u8], fields: LargeFields) -> Result<()> {
        let Some((large, deeper)) = fields.split_first() else { return Ok(()) };
        while !message.is_empty() {
            let before = message.len();
            let (number, wire_type) = decode_key(&mut message)?;
            if wire_type == WireType::LengthDelimited && large.contains(&number) {
                let length = decode_varint(&mut message)? as usize;
                let entry = message.split_off(..length);
                self.add(entry.ok_or_else(|| Error::invalid("the request is cut off"))?, deeper)?;
                self.entries += 1;
            } else {
                skip_field(wire_type, number, &mut message, DecodeContext::default())?;
                self.plain_bytes += before - message.len();
            }
            if self.entries > MAX_ENTRIES || self.plain_bytes > MAX_PLAIN_BYTES {
                return Err(Error::too_costly(format!(
                    "the request has a list of over {MAX_ENTRIES} expressions, or over {MAX_PLAIN_BYTES} bytes of columns and settings"
                )));
            }
        }
        Ok(())
    }
}

pub(crate) fn decode<M: Message + Default>(message: Bytes, fields: LargeFields) -> Result<M> {
    if message.len() > MAX_PLAIN_BYTES {
        Size::default().add(&message, fields)?;
    }
    Ok(M::decode(message)?)
}
