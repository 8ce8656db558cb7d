//! The key of a document's entry. Every document has one, even if its fields are null. Its value is empty.
//!
//! ```text
//! index/<id>/ | ordered(sort key of field 1) | … | the document's key without the index's prefix
//!
//! sort key   tag | nothing for null, 0 or 1 for a boolean, or the bytes of a string, array or object
//! number     tag | sign | magnitude (2 bytes) | digits | 0      inverted after the sign if negative
//! ```
use crate::document;
use crate::number::{Number, magnitude};
use crate::value::Value;
use bigdecimal::num_bigint::Sign;
use std::collections::BTreeMap;
use troupe_types::Key;
use troupe_types::key::{decode_ordered, encode_ordered_to};
use troupe_types::pd::indexes::Index;

/// Longer sort keys are truncated.
pub(super) const MAX_SORT_KEY_BYTES: usize = 128;

/// Returns the key of the entry for `document`, whose stored `key` must have the index's prefix.
#[must_use]
pub fn entry_key(index: &Index, key: &[u8], document: &[u8]) -> Key {
    entry_keys(&[index], key, document).remove(0)
}

/// Like [`entry_key`] for each of `indexes`, but parses the document only once.
#[must_use]
pub fn entry_keys(indexes: &[&Index], key: &[u8], document: &[u8]) -> Vec<Key> {
    let paths = indexes.iter().flat_map(|index| &index.definition.fields);
    let mut sort_keys: BTreeMap<_, _> =
        paths.map(|path| (&path[..], sort_key(&Value::Null))).collect();
    let wanted = sort_keys.iter_mut().map(|(path, sort_key)| (*path, sort_key)).collect();
    let document = document::without_byte_order_mark(document);
    find_fields(str::from_utf8(document).unwrap_or_default(), wanted);
    let entry = |index: &&Index| {
        let mut entry = index.entries().start.to_vec();
        for path in &index.definition.fields {
            encode_ordered_to(&sort_keys[&path[..]], &mut entry);
        }
        entry.extend_from_slice(&key[index.definition.prefix.len()..]);
        entry.into_boxed_slice().into()
    };
    indexes.iter().map(entry).collect()
}

/// Sets the sort key for each path that exists within `json`.
fn find_fields(json: &str, wanted: Vec<(&[String], &mut Vec<u8>)>) {
    let mut members: BTreeMap<&str, (Option<&str>, Vec<_>)> = BTreeMap::new();
    for (path, found) in wanted {
        match path.split_first() {
            Some((name, rest)) => members.entry(name).or_default().1.push((rest, found)),
            None => *found = sort_key(&document::value_of_text(json)),
        }
    }
    let is_object = !members.is_empty()
        && document::visit_members(json, |name, value| {
            if let Some((text, _)) = members.get_mut(name) {
                *text = Some(value.get());
            }
        });
    for (text, wanted) in members.into_values() {
        if let Some(text) = text.filter(|_| is_object) {
            find_fields(text, wanted);
        }
    }
}

/// Returns the sort keys and the document's key in `entry`, which must lack the prefix of all entries.
pub(super) fn decode(index: &Index, mut entry: &[u8]) -> Option<(Vec<Key>, Key)> {
    let mut sort_keys = Vec::new();
    for _ in &index.definition.fields {
        let (sort_key, length) = decode_ordered(entry)?;
        sort_keys.push(sort_key);
        entry = &entry[length..];
    }
    Some((sort_keys, [&index.definition.prefix, entry].concat().into()))
}

/// Returns bytes that sort like `value`, except that long values may tie. The first tells its type.
pub(super) fn sort_key(value: &Value) -> Vec<u8> {
    let (tag, bytes): (u8, &[u8]) = match value {
        Value::Null => (0, &[]),
        Value::Bool(truth) => (1, &[u8::from(*truth)]),
        Value::Number(number) => (2, &number_key(number)),
        Value::Text(text) => (3, text),
        Value::Json(json) => (4, json.as_bytes()),
    };
    [tag].iter().chain(bytes).take(MAX_SORT_KEY_BYTES).copied().collect()
}

fn number_key(number: &Number) -> Vec<u8> {
    let decimal = number.decimal().normalized();
    let (sign, mask) = match decimal.sign() {
        Sign::Minus => (0, u8::MAX),
        Sign::NoSign => return vec![1],
        Sign::Plus => (2, 0),
    };
    let biased = (magnitude(&decimal) - i64::from(i16::MIN)) as u16;
    let digits = decimal.as_bigint_and_scale().0.magnitude().to_string();
    let size = biased.to_be_bytes().into_iter().chain(digits.bytes()).chain([0]);
    [sign].into_iter().chain(size.map(|byte| byte ^ mask)).collect()
}
