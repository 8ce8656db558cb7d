//! Upper and lower case. TiDB maps one character to one, by the simple mappings of Unicode 15.
//!
//! An index on `LOWER(name)` stores TiDB's result, so even rare letters must agree.
use super::Chinese;
use crate::types::weights::{Weights, weights};
use std::sync::LazyLock;

static GB18030_UPPER: LazyLock<Weights> = weights!("gb18030_upper");
static GB18030_LOWER: LazyLock<Weights> = weights!("gb18030_lower");

/// Returns whether a capital letter is newer than Unicode 15.
fn is_unknown(capital: char) -> bool {
    matches!(
        u32::from(capital),
        0x1c89 | 0xa7cb..=0xa7ce | 0xa7d2 | 0xa7d4 | 0xa7da..=0xa7dd | 0xa7e2 | 0xab6c | 0xab6d
            | 0x10d50..=0x10d65 | 0x16ea0..=0x16eb8 | 0x1df40..=0x1df7f
    )
}

/// Returns what `character` becomes in a character set, given what it becomes in Unicode.
fn adjust(
    character: char,
    mapped: char,
    charset: Option<Chinese>,
    gb18030: &LazyLock<Weights>,
) -> char {
    match (charset, u32::from(character)) {
        // TiDB follows MySQL, except for three letters of pinyin and the letters of Unicode 14.
        (None, _)
        | (Some(Chinese::Gbk), 0x1f9 | 0x251 | 0x261)
        | (_, 0x2c2f | 0x2c5f | 0xa7c0 | 0xa7c1 | 0xa7d0..=0xa7d9 | 0x10570..=0x105bc) => mapped,
        (Some(gbk @ Chinese::Gbk), _) => {
            let is_lost = gbk.code(character).is_some() && gbk.code(mapped).is_none();
            if is_lost { character } else { mapped }
        }
        (Some(Chinese::Gb18030), _) => {
            let point = gb18030.of(character).fold(0, |high, low| high << 16 | u32::from(low));
            char::from_u32(point).unwrap_or(character)
        }
    }
}

pub(crate) fn to_upper(character: char, charset: Option<Chinese>) -> char {
    let mut full = character.to_uppercase();
    let simple = match u32::from(character) {
        _ if full.len() == 1 => full.next().filter(|it| !is_unknown(*it)),
        // Of the letters that expand, as `ß` does, only these Greek ones also have a single capital.
        point @ 0x1f80..=0x1faf => char::from_u32(point | 8),
        point @ (0x1fb3 | 0x1fc3 | 0x1ff3) => char::from_u32(point + 9),
        _ => None,
    };
    adjust(character, simple.unwrap_or(character), charset, &GB18030_UPPER)
}

pub(crate) fn to_lower(character: char, charset: Option<Chinese>) -> char {
    let simple = character.to_lowercase().next().filter(|_| !is_unknown(character));
    adjust(character, simple.unwrap_or(character), charset, &GB18030_LOWER)
}
