//! GBK and GB18030.
//!
//! GB18030 gives every character a *code* of one, two or four bytes, held here in a `u32`. GBK has
//! most of the short codes. `encoding_rs` implements the web's variant, which decodes some pairs of
//! codes to one character. TiDB follows the standard of 2022, in which each has its own.
use super::sequences;
use encoding_rs::GB18030;
use std::sync::LazyLock;

/// Characters that took over the two-byte code of a private-use character in 2022. That one, which
/// is second here, got their four-byte code in return.
#[rustfmt::skip]
const SWAPPED: [(char, char); 18] = [
    ('\u{9fb4}', '\u{e81e}'), ('\u{9fb5}', '\u{e826}'), ('\u{9fb6}', '\u{e82b}'),
    ('\u{9fb7}', '\u{e82c}'), ('\u{9fb8}', '\u{e832}'), ('\u{9fb9}', '\u{e843}'),
    ('\u{9fba}', '\u{e854}'), ('\u{9fbb}', '\u{e864}'), ('\u{fe10}', '\u{e78d}'),
    ('\u{fe11}', '\u{e78f}'), ('\u{fe12}', '\u{e78e}'), ('\u{fe13}', '\u{e790}'),
    ('\u{fe14}', '\u{e791}'), ('\u{fe15}', '\u{e792}'), ('\u{fe16}', '\u{e793}'),
    ('\u{fe17}', '\u{e794}'), ('\u{fe18}', '\u{e795}'), ('\u{fe19}', '\u{e796}'),
];
/// The number of four-byte codes for characters up to U+FFFF.
const BASIC_LONG_CODES: u32 = 39_420;
/// The position of U+10000 among the four-byte codes. All later characters follow in order.
const SUPPLEMENTARY_START: u32 = 189_000;

/// The code of each character up to U+FFFF. The encoder of `encoding_rs` searches linearly.
static CODES: LazyLock<Vec<u32>> = LazyLock::new(|| {
    let mut codes = vec![0; 1 << 16];
    for code in (0..0x80).chain(0x8140..=0xfefe).chain((0..BASIC_LONG_CODES).map(long_code)) {
        if let Some(character) = Chinese::Gb18030.character(&Vec::from_iter(bytes(code))) {
            codes[character as usize] = code;
        }
    }
    codes
});

/// Returns the four-byte code at a position. Its bytes are digits to the bases 126, 10, 126 and 10.
fn long_code(position: u32) -> u32 {
    let digits = [position / 12_600, position / 1260 % 10, position / 10 % 126, position % 10];
    0x8130_8130 + u32::from_be_bytes(digits.map(|it| it as u8))
}

fn bytes(code: u32) -> impl Iterator<Item = u8> {
    code.to_be_bytes().into_iter().skip((code | 1).leading_zeros() as usize / 8)
}

fn parse(sequence: &[u8]) -> Option<char> {
    str::from_utf8(sequence).ok()?.chars().next()
}

/// Returns whether GBK has a character that takes at most two bytes in GB18030.
fn is_in_gbk(character: char) -> bool {
    !matches!(u32::from(character), 0x1e3f | 0x9fb4..=0x9fbb | 0xe000..=0xf8ff | 0xfe10..=0xfe19)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Chinese {
    Gbk,
    Gb18030,
}

impl Chinese {
    pub(crate) fn named(charset: &str) -> Option<Self> {
        match charset {
            "gbk" => Some(Self::Gbk),
            "gb18030" => Some(Self::Gb18030),
            _ => None,
        }
    }

    pub(super) fn code(self, character: char) -> Option<u32> {
        let code = match u32::from(character).checked_sub(1 << 16) {
            Some(offset) => long_code(SUPPLEMENTARY_START + offset),
            None => CODES[character as usize],
        };
        // In GBK, TiDB decodes the euro sign but does not encode it.
        (self == Self::Gb18030 || code <= 0xffff && is_in_gbk(character) && character != '€')
            .then_some(code)
    }

    fn character(self, code: &[u8]) -> Option<char> {
        let mut buffer = [0; 16];
        let mut decoder = GB18030.new_decoder_without_bom_handling();
        let (_, _, length) = decoder.decode_to_utf8_without_replacement(code, &mut buffer, true);
        let character = parse(&buffer[..length])?;
        match (self, code) {
            (_, [0x80, ..]) => None,
            (Self::Gbk, _) => (code.len() <= 2 && is_in_gbk(character)).then_some(character),
            (_, [0xa3, 0xa0]) => Some('\u{e5e5}'),
            (_, [_, _, _, _]) => {
                Some(SWAPPED.iter().find(|it| it.0 == character).map_or(character, |it| it.1))
            }
            _ => Some(character),
        }
    }

    /// Converts from UTF-8. The error is the first character that has no code.
    pub(crate) fn encode(self, text: &[u8]) -> Result<Vec<u8>, &[u8]> {
        let mut encoded = Vec::with_capacity(text.len());
        for sequence in sequences(text) {
            encoded.extend(bytes(parse(sequence).and_then(|it| self.code(it)).ok_or(sequence)?));
        }
        Ok(encoded)
    }

    pub(crate) fn decode(self, mut encoded: &[u8]) -> Option<String> {
        let mut text = String::with_capacity(encoded.len());
        loop {
            text.push(match encoded {
                [] => return Some(text),
                [0..0x80, ..] => char::from(*encoded.split_off_first()?),
                [_, b'0'..=b'9', ..] => self.character(encoded.split_off(..4)?)?,
                _ => self.character(encoded.split_off(..2)?)?,
            });
        }
    }

    /// Returns the key for the `_bin` collation, in which a character without a code equals `?`.
    pub(crate) fn sort_key(self, text: &[u8]) -> impl Iterator<Item = u8> {
        sequences(text).map(parse).flat_map(move |character| {
            let code = character.and_then(|it| self.code(it)).unwrap_or(b'?'.into());
            // TiDB's keys have a zero after the private-use characters swapped in 2005 and 2022.
            let is_swapped = |it| it == '\u{e7c7}' || SWAPPED.iter().any(|pair| pair.1 == it);
            let is_padded = code > 0xffff && character.is_some_and(is_swapped);
            bytes(code).chain(is_padded.then_some(0))
        })
    }
}
