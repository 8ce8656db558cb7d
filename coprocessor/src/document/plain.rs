//! A fast path for the most frequent step of a query: finding the members of a document.
//!
//! It accepts a subset of valid JSON. Everything else falls back to `serde_json`.
//! Each function takes the position where something starts, and returns the position after it.
use std::ops::Range;

const MAX_DEPTH: u8 = 16;

/// Visits the name of each member of an object, and the position of its value. If this returns false,
/// the visits mean nothing.
pub(crate) fn visit_plain_members(json: &str, mut visit: impl FnMut(&[u8], Range<usize>)) -> bool {
    let json = json.as_bytes();
    let end = list(json, space(json, 0), *b"{}", |at| {
        let (name, start) = name(json, at)?;
        let end = value(json, start, 0)?;
        visit(name, start..end);
        Some(end)
    });
    end.is_some_and(|end| space(json, end) == json.len())
}

#[inline(always)]
fn list(
    json: &[u8],
    at: usize,
    [open, close]: [u8; 2],
    mut item: impl FnMut(usize) -> Option<usize>,
) -> Option<usize> {
    let mut at = space(json, byte(json, at, open)?);
    if let Some(end) = byte(json, at, close) {
        return Some(end);
    }
    loop {
        at = item(at)?;
        match token(json, at, b',') {
            Some(next) => at = next,
            None => return token(json, at, close),
        }
    }
}

/// Returns a name without escapes, and the start of its value.
#[inline(always)]
fn name(json: &[u8], at: usize) -> Option<(&[u8], usize)> {
    let start = token(json, at, b'"')?;
    let end = characters(json, start);
    let colon = token(json, byte(json, end, b'"')?, b':')?;
    Some((&json[start..end], space(json, colon)))
}

#[inline(always)]
fn value(json: &[u8], at: usize, depth: u8) -> Option<usize> {
    match json.get(at)? {
        b'"' => string(json, at),
        b'-' => number(json, at + 1),
        b'0'..=b'9' => number(json, at),
        _ => other_value(json, at, depth),
    }
}

fn other_value(json: &[u8], at: usize, depth: u8) -> Option<usize> {
    match json.get(at..)? {
        _ if depth == MAX_DEPTH => None,
        [b'{', ..] => list(json, at, *b"{}", |at| value(json, name(json, at)?.1, depth + 1)),
        [b'[', ..] => list(json, at, *b"[]", |at| value(json, space(json, at), depth + 1)),
        rest if rest.starts_with(b"true") || rest.starts_with(b"null") => Some(at + 4),
        rest => rest.starts_with(b"false").then_some(at + 5),
    }
}

#[inline(always)]
fn string(json: &[u8], at: usize) -> Option<usize> {
    let mut at = at + 1;
    loop {
        at = characters(json, at);
        match json.get(at..)? {
            [b'"', ..] => return Some(at + 1),
            [b'\\', b'"' | b'\\' | b'/' | b'n' | b'r' | b't', ..] => at += 2,
            _ => return None,
        }
    }
}

/// Skips to the next quote, backslash or control character, eight bytes at a time.
#[inline(always)]
fn characters(json: &[u8], mut at: usize) -> usize {
    let each = |byte: u8| u64::from_le_bytes([byte; 8]);
    // Sets the top bit of the first byte that is below `limit`, and of none before it.
    let below = |word: u64, limit: u8| word.wrapping_sub(each(limit)) & !word & each(0x80);
    while let Some(chunk) = json.get(at..).and_then(<[u8]>::first_chunk) {
        let word = u64::from_le_bytes(*chunk);
        let found = below(word, b' ') | below(word ^ each(b'"'), 1) | below(word ^ each(b'\\'), 1);
        if found != 0 {
            return at + found.trailing_zeros() as usize / 8;
        }
        at += 8;
    }
    skip(json, at, |byte| !matches!(byte, b'"' | b'\\' | ..b' '))
}

/// Skips an unsigned number without an exponent.
#[inline(always)]
fn number(json: &[u8], at: usize) -> Option<usize> {
    let digits = |at| Some(skip(json, at, |byte| byte.is_ascii_digit())).filter(|end| *end > at);
    let whole = byte(json, at, b'0').or_else(|| digits(at))?;
    byte(json, whole, b'.').map_or(Some(whole), digits)
}

/// Like [`byte`], after any whitespace. Usually there is none.
#[inline(always)]
fn token(json: &[u8], at: usize, wanted: u8) -> Option<usize> {
    byte(json, at, wanted).or_else(|| byte(json, space(json, at), wanted))
}

fn byte(json: &[u8], at: usize, wanted: u8) -> Option<usize> {
    (json.get(at) == Some(&wanted)).then(|| at + 1)
}

fn space(json: &[u8], at: usize) -> usize {
    skip(json, at, |byte| matches!(byte, b' ' | b'\n' | b'\r' | b'\t'))
}

fn skip(json: &[u8], mut at: usize, is_skipped: impl Fn(u8) -> bool) -> usize {
    while json.get(at).is_some_and(|byte| is_skipped(*byte)) {
        at += 1;
    }
    at
}
