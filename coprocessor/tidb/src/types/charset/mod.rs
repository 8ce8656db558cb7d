//! Characters and their encodings.
//!
//! TiDB keeps text in UTF-8 whatever the column's character set is. It wraps an argument in
//! `ToBinary` where the declared encoding shows, as in `LENGTH` or `HEX`. A `latin1` column is not
//! validated, so any text may hold other bytes. Each of those counts as one character, U+FFFD.
mod case;
mod chinese;

pub(crate) use case::{to_lower, to_upper};
pub(crate) use chinese::Chinese;
use std::borrow::Cow;
use std::iter::repeat_n;

/// Replaces each byte that is not UTF-8. `String::from_utf8_lossy` would merge some of them.
pub(crate) fn repair_with(text: &[u8], replacement: char) -> Cow<'_, str> {
    if let Ok(valid) = str::from_utf8(text) {
        return valid.into();
    }
    let chunks = text.utf8_chunks();
    chunks
        .flat_map(|it| it.valid().chars().chain(repeat_n(replacement, it.invalid().len())))
        .collect()
}

/// Returns the characters that TiDB sees in `text`.
pub(crate) fn repair(text: &[u8]) -> Cow<'_, str> {
    repair_with(text, char::REPLACEMENT_CHARACTER)
}

/// Splits text into characters by their first bytes alone, as TiDB's encoders do.
pub(crate) fn sequences(mut text: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = match text.first()? {
            ..0x80 => 1,
            0x80..0xe0 => 2,
            0xe0..0xf0 => 3,
            0xf0.. => 4,
        };
        text.split_off(..length.min(text.len()))
    })
}

/// Removes trailing spaces, but no other white space.
#[inline]
pub(crate) fn trim_end(text: &[u8]) -> &[u8] {
    &text[..text.iter().rposition(|it| *it != b' ').map_or(0, |last| last + 1)]
}
