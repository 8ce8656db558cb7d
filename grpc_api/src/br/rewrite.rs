//! Selects the entries of a file that a restore wants, and gives them the prefix of their new table. Pure.
use super::Result;
use super::record::{DATA_PREFIX, split_entry_key};
use super::table::{TableReader, damaged};
use crate::proto::import_sstpb::RewriteRule;
use bytes::Bytes;
use std::cmp::Reverse;
use troupe_types::KeyRange;
use troupe_types::key::decode_ordered;

/// A key as clients see it and a timestamp, in the order of a file.
pub(super) type Version = (Bytes, Reverse<u64>);

/// The default keeps all entries as they are.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Rewrite {
    pub(super) rule: RewriteRule,
    /// The wanted keys, with their new prefix. The protocol calls the end inclusive, but TiKV compares it
    /// with keys that have a timestamp appended, and BR passes the end of a Region.
    pub(super) range: KeyRange,
    /// Whether the prefixes and the range refer to keys in their ordered encoding.
    pub(super) is_encoded: bool,
    /// Whether the file's keys have neither that encoding nor a timestamp, like raw keys in API V1.
    pub(super) is_plain: bool,
}

const NOT_A_KEY: &str = "a key is not a transactional key of TiKV";

fn decode(encoded: &[u8]) -> Result<Bytes> {
    let whole = decode_ordered(encoded).filter(|(_, used)| *used == encoded.len());
    whole.map(|(key, _)| key).ok_or_else(|| damaged(NOT_A_KEY))
}

impl Rewrite {
    /// Returns the next wanted entry of `table`.
    pub(super) fn next_in(&self, table: &mut TableReader) -> Result<Option<(Version, Bytes)>> {
        while let Some((key, value)) = table.next_entry()? {
            let plain = || key.strip_prefix(&[DATA_PREFIX]).map(|it| (it, 0));
            let parts = if self.is_plain { plain() } else { split_entry_key(key) };
            let (key, ts) = parts.ok_or_else(|| damaged(NOT_A_KEY))?;
            let key = if self.is_plain {
                self.replace_prefix(key)
            } else if self.is_encoded {
                self.replace_prefix(key).map(|it| decode(&it)).transpose()?
            } else {
                self.replace_prefix(&decode(key)?)
            };
            if let Some(key) = key.filter(|_| self.wants(ts)) {
                return Ok(Some(((key, Reverse(ts)), Bytes::copy_from_slice(value))));
            }
        }
        Ok(None)
    }

    fn replace_prefix(&self, key: &[u8]) -> Option<Bytes> {
        let rest = key.strip_prefix(&self.rule.old_key_prefix[..])?;
        let key = [&self.rule.new_key_prefix[..], rest].concat();
        self.range.contains(&key).then(|| key.into())
    }

    fn wants(&self, ts: u64) -> bool {
        let newest = self.rule.ignore_after_timestamp;
        ts >= self.rule.ignore_before_timestamp && (newest == 0 || ts <= newest)
    }
}
