//! `REGEXP` and the `REGEXP_` functions. The arguments in brackets are optional.
//!
//! ```text
//! REGEXP_LIKE    text, pattern              [flags]
//! REGEXP_SUBSTR  text, pattern              [position, occurrence, flags]
//! REGEXP_INSTR   text, pattern              [position, occurrence, wants the end, flags]
//! REGEXP_REPLACE text, pattern, replacement [position, occurrence, flags]
//! ```
//! `syntax` rewrites a pattern from TiDB's dialect, and `search` runs it within the work limit.
mod search;
mod syntax;

use super::kernel::{Call, Kernel, Rest, kernels};
use crate::error::{Error, Result};
use crate::types::charset::repair_with;
use crate::types::{Collation, Value};
use regex_automata::Span;
use search::Regex;
use std::borrow::Cow;
use std::sync::Arc;

pub(super) const KERNELS: &[Kernel] = kernels! {
    RegexpUTF8Sig | RegexpLikeSig => is_match,
    RegexpSubstrSig => substring,
    RegexpInStrSig => locate,
    RegexpReplaceSig => replace,
};

fn failure(reason: &str) -> Error {
    Error::Sql(1139, format!("Got error '{reason:.64}' from regexp"))
}

/// Replaces each byte that is not UTF-8 with one that is, so that offsets also fit the original.
fn searchable(text: &[u8]) -> Cow<'_, str> {
    const SUBSTITUTE: char = '\x1a';
    repair_with(text, SUBSTITUTE)
}

/// Returns the offset of the character at `position`, which counts from 1.
fn offset(text: &str, position: i64) -> Result<usize> {
    let offset = match position {
        ..=0 => None,
        1 => Some(0),
        2.. => text.char_indices().nth(position as usize - 1).map(|(offset, _)| offset),
    };
    offset.ok_or_else(|| failure("Index out of bounds in regular expression search"))
}

/// Returns the pattern with its flags in front.
fn with_flags(pattern: &[u8], flags: &[u8], collation: Collation) -> Result<String> {
    if pattern.is_empty() {
        return Err(failure("Empty pattern is invalid"));
    }
    if !flags.iter().all(|it| b"cims".contains(it)) {
        return Err(failure("Invalid match type"));
    }
    let pattern =
        str::from_utf8(pattern).map_err(|_| failure("error parsing regexp: invalid UTF-8"))?;
    let case = flags.iter().rfind(|it| b"ci".contains(it));
    let is_set = |flag: &char| match flag {
        'i' => case.map_or(collation.ignores_case(), |it| *it == b'i'),
        _ => flags.contains(&(*flag as u8)),
    };
    let flags = String::from_iter("ims".chars().filter(is_set));
    Ok(if flags.is_empty() { pattern.to_owned() } else { format!("(?{flags}){pattern}") })
}

/// Compiles the pattern, and overwrites the defaults in `numbers` with the options that are given.
/// Returns `None` if an option is NULL.
fn prepare<const N: usize>(
    pattern: &[u8],
    options: Rest<'_, Value>,
    mut numbers: [i64; N],
    call: &mut Call<'_>,
) -> Result<Option<(Arc<Regex>, [i64; N])>> {
    if options.len() > N + 1 {
        return Err(Error::wrong_types());
    }
    for (at, number) in numbers.iter_mut().enumerate().take(options.len()) {
        let Some(given) = options.get_as::<i64>(at)? else { return Ok(None) };
        *number = given;
    }
    let flags = if options.len() > N { options.get_as::<&[u8]>(N)? } else { Some(&[][..]) };
    let Some(flags) = flags else { return Ok(None) };
    let flags_position = call.argument_types.len() - options.len() + N;
    let regex = call.prepared(&[1, flags_position], |call| {
        call.session.check_patience()?;
        // The collation decides about case even if TiDB's collations are not in force.
        let collation = Collation::with_id(-call.ty.collation_id.saturating_abs());
        let pattern = with_flags(pattern, flags, collation.or_else(|_| call.collation())?)?;
        Regex::new(&syntax::translate(&pattern, call.session)?, N > 0, call.session)
    })?;
    Ok(Some((regex, numbers)))
}

fn is_match(
    text: &[u8],
    pattern: &[u8],
    options: Rest<'_, Value>,
    call: &mut Call<'_>,
) -> Result<Option<bool>> {
    let Some((regex, [])) = prepare(pattern, options, [], call)? else { return Ok(None) };
    regex.is_match(&searchable(text), call.session).map(Some)
}

fn substring<'a>(
    text: &'a [u8],
    pattern: &[u8],
    options: Rest<'_, Value>,
    call: &mut Call<'_>,
) -> Result<Option<&'a [u8]>> {
    let Some((regex, [position, occurrence])) = prepare(pattern, options, [1, 1], call)? else {
        return Ok(None);
    };
    let subject = searchable(text);
    let start = offset(&subject, position)?;
    Ok(regex.nth(&subject[start..], occurrence, call.session)?.map(|found| &text[start..][found]))
}

fn locate(
    text: &[u8],
    pattern: &[u8],
    options: Rest<'_, Value>,
    call: &mut Call<'_>,
) -> Result<Option<i64>> {
    let Some((regex, [position, occurrence, side])) = prepare(pattern, options, [1, 1, 0], call)?
    else {
        return Ok(None);
    };
    let subject = searchable(text);
    // Only this function accepts a position after the end of an empty text.
    let start = if text.is_empty() && position > 0 { 0 } else { offset(&subject, position)? };
    if !matches!(side, 0 | 1) {
        return Err(failure("Incorrect arguments to regexp_instr: return_option must be 1 or 0"));
    }
    let subject = &subject[start..];
    Ok(Some(regex.nth(subject, occurrence, call.session)?.map_or(0, |found| {
        position + subject[..if side == 0 { found.start } else { found.end }].chars().count() as i64
    })))
}

/// The occurrence 0 stands for all.
fn replace(
    text: &[u8],
    pattern: &[u8],
    replacement: &[u8],
    options: Rest<'_, Value>,
    call: &mut Call<'_>,
) -> Result<Option<Vec<u8>>> {
    let Some((regex, [position, occurrence])) = prepare(pattern, options, [1, 0], call)? else {
        return Ok(None);
    };
    let subject = searchable(text);
    let (skipped, text) = text.split_at(offset(&subject, position)?);
    let (subject, session) = (&subject[skipped.len()..], &mut *call.session);
    let (mut result, mut copied) = (skipped.to_vec(), 0);
    let mut next = regex.nth(subject, occurrence, session)?;
    while let Some(found) = next {
        session.spend(replacement.len())?;
        result.extend(&text[copied..found.start]);
        let mut groups = vec![found];
        expand(replacement, &mut result, |number| {
            if number >= groups.len() {
                groups = regex.groups(subject, found, session)?;
            }
            let group: &Span =
                groups.get(number).ok_or_else(|| failure("Substitution number is out of range"))?;
            session.spend(group.len()).map(|()| &text[*group])
        })?;
        copied = found.end;
        next = if occurrence == 0 { regex.after(subject, found, session)? } else { None };
    }
    result.extend(&text[copied..]);
    Ok(Some(result))
}

/// Appends a replacement. `\0` to `\9` stand for groups, and any other backslash escapes a byte.
fn expand<'a>(
    replacement: &[u8],
    result: &mut Vec<u8>,
    mut group: impl FnMut(usize) -> Result<&'a [u8]>,
) -> Result<()> {
    let mut bytes = replacement.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => match bytes.next() {
                Some(digit @ b'0'..=b'9') => result.extend(group((digit - b'0').into())?),
                escaped => result.extend(escaped),
            },
            _ => result.push(*byte),
        }
    }
    Ok(())
}
