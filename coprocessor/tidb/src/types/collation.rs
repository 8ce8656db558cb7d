//! How strings compare.
//!
//! A collation turns a string into a *sort key*, and keys compare as bytes. TiDB stores keys in its
//! indexes and statistics, so they must equal TiDB's exactly. These are the keys of `"aß "`:
//!
//! | collation | key | |
//! |---|---|---|
//! | `binary` | `61 c39f 20` | the string itself |
//! | `utf8mb4_bin` | `61 c39f` | without trailing spaces |
//! | `gb18030_bin` | `61 81308938` | in another encoding |
//! | `utf8mb4_general_ci` | `0041 0053` | one weight for each character, so `ß` equals `s` |
//! | `utf8mb4_unicode_ci` | `0e33 0fea 0fea` | any number of weights, so `ß` equals `ss` |
use super::charset::{Chinese, trim_end};
use super::weights::{Weights, weights};
use crate::error::{Error, Result};
use std::cmp::Ordering;
use std::sync::LazyLock;

static GENERAL: LazyLock<Weights> = weights!("utf8mb4_general_ci");
static UNICODE_4: LazyLock<Weights> = weights!("utf8mb4_unicode_ci");
static UNICODE_9: LazyLock<Weights> = weights!("utf8mb4_0900_ai_ci");
static GBK: LazyLock<Weights> = weights!("gbk_chinese_ci");
static GB18030: LazyLock<Weights> = weights!("gb18030_chinese_ci");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Collation {
    Binary,
    /// `utf8mb4_0900_bin`. Like `Binary`, but `LIKE` sees characters.
    Characters,
    /// `utf8mb4_bin`, which ignores trailing spaces.
    Padded,
    /// `utf8mb4_general_ci`, which also ignores case and most accents.
    General,
    /// `utf8mb4_unicode_ci`, which ignores case, accents and trailing spaces.
    Unicode4,
    /// `utf8mb4_0900_ai_ci`, which ignores case and accents, but not trailing spaces.
    Unicode9,
    /// `gbk_bin` and `gb18030_bin`, which ignore trailing spaces.
    Encoded(Chinese),
    /// `gbk_chinese_ci` and `gb18030_chinese_ci`, which also ignore case.
    Pinyin(Chinese),
}

impl Collation {
    pub(crate) fn with_id(id: i32) -> Result<Self> {
        Ok(match id {
            -63 | 63 | 47 => Self::Binary,
            0.. | -309 => Self::Characters,
            -46 | -47 | -65 | -83 => Self::Padded,
            -33 | -45 => Self::General,
            -192 | -224 => Self::Unicode4,
            -255 => Self::Unicode9,
            -87 => Self::Encoded(Chinese::Gbk),
            -249 => Self::Encoded(Chinese::Gb18030),
            -28 => Self::Pinyin(Chinese::Gbk),
            -248 => Self::Pinyin(Chinese::Gb18030),
            _ => return Err(Error::unsupported(format!("the collation {}", id.unsigned_abs()))),
        })
    }

    #[inline]
    fn weights(self) -> Option<&'static Weights> {
        match self {
            Self::General => Some(&GENERAL),
            Self::Unicode4 => Some(&UNICODE_4),
            Self::Unicode9 => Some(&UNICODE_9),
            Self::Pinyin(Chinese::Gbk) => Some(&GBK),
            Self::Pinyin(Chinese::Gb18030) => Some(&GB18030),
            Self::Binary | Self::Characters | Self::Padded | Self::Encoded(_) => None,
        }
    }

    pub(crate) fn ignores_case(self) -> bool {
        matches!(self, Self::General | Self::Unicode4 | Self::Unicode9 | Self::Pinyin(_))
    }

    pub(crate) fn work_per_byte(self) -> usize {
        if matches!(self, Self::Binary | Self::Characters | Self::Padded) { 1 } else { 8 }
    }

    #[inline]
    fn trim(self, text: &[u8]) -> &[u8] {
        let keeps_spaces = matches!(self, Self::Binary | Self::Characters | Self::Unicode9);
        if keeps_spaces { text } else { trim_end(text) }
    }

    #[inline]
    pub(crate) fn compare(self, a: &[u8], b: &[u8]) -> Ordering {
        let (a, b) = (self.trim(a), self.trim(b));
        match (self, self.weights()) {
            (_, Some(weights)) => weights.compare(a, b),
            (Self::Encoded(charset), _) if !(a.is_ascii() && b.is_ascii()) => {
                charset.sort_key(a).cmp(charset.sort_key(b))
            }
            _ => a.cmp(b),
        }
    }

    /// Appends the sort key of `text`.
    pub(crate) fn append_key(self, text: &[u8], key: &mut Vec<u8>) {
        let text = self.trim(text);
        match (self, self.weights()) {
            (Self::Pinyin(_), Some(weights)) => {
                // A character takes one, two or four bytes, and its first byte tells how many.
                let mut weights = weights.of_text(text).map(u16::to_be_bytes);
                while let Some(weight) = weights.next() {
                    key.extend(&weight[usize::from(weight[0] == 0)..]);
                    if weight[0] == 0xff {
                        key.extend(weights.next().unwrap_or_default());
                    }
                }
            }
            (_, Some(weights)) => {
                key.reserve(2 * text.len());
                weights.of_text(text).for_each(|it| key.extend(it.to_be_bytes()));
            }
            (Self::Encoded(charset), _) if !text.is_ascii() => key.extend(charset.sort_key(text)),
            _ => key.extend(text),
        }
    }

    /// Returns whether `LIKE` takes one character for the other.
    #[inline]
    pub(crate) fn is_same_character(self, a: char, b: char) -> bool {
        a == b
            || self.weights().is_some_and(|weights| {
                // In `utf8mb4_unicode_ci`, `=` cannot tell emoji apart, but `LIKE` can.
                let is_unique = |it| it > '\u{ffff}' || weights.of(it).count() > 4;
                weights.are_equal(a, b) && !(self == Self::Unicode4 && is_unique(a))
            })
    }
}
