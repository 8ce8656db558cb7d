//! `LIKE`. Unlike `=`, it compares one character at a time, and trailing spaces count.
//!
//! A pattern is cut into *pieces* at each `%`. The first piece must match the start of the text and
//! the last its end. The others are searched for in order. The leftmost match of each leaves the
//! most room for the rest, so no choice is ever revisited.
//!
//! ```text
//! ab%c_e%f     starts with "ab", ends with "f", and has "c", any character, "e" in between
//! ```
use super::kernel::{Call, Kernel, kernels};
use crate::error::Result;
use crate::session::Session;
use crate::types::Collation;
use crate::types::charset::{Chinese, repair};
use memchr::memmem::Finder;

/// The work of comparing two characters.
const STEP_WORK: usize = 4;

pub(super) const KERNELS: &[Kernel] = kernels! {
    LikeSig => like,
};

fn like(text: &[u8], pattern: &[u8], escape: i64, call: &mut Call<'_>) -> Result<bool> {
    let pattern = call.prepared(&[1, 2], |call| {
        let pieces = 1 + memchr::memchr_iter(b'%', pattern).count();
        let bytes = size_of::<char>() * pattern.len() + size_of::<Finder<'_>>() * pieces;
        call.session.spend(bytes)?;
        Ok((Pattern::new(pattern, escape as u8, call.collation()?), bytes))
    })?;
    match &*pattern {
        Pattern::Literal(pieces) => Ok(match_literals(text, pieces).is_some()),
        Pattern::General(pieces, collation) if sees_bytes(*collation) || text.is_ascii() => {
            match_pieces(text.iter().copied().map(char::from), pieces, *collation, call.session)
        }
        Pattern::General(pieces, collation) => {
            match_pieces(repair(text).chars(), pieces, *collation, call.session)
        }
    }
}

/// Returns whether `_` stands for one byte.
fn sees_bytes(collation: Collation) -> bool {
    matches!(collation, Collation::Binary | Collation::Encoded(Chinese::Gb18030))
}

/// `None` stands for any character.
type Piece = Vec<Option<char>>;

enum Pattern {
    /// Each piece matches exactly one string of bytes, which is much faster to find.
    Literal(Vec<Finder<'static>>),
    General(Vec<Piece>, Collation),
}

impl Pattern {
    fn new(pattern: &[u8], escape: u8, collation: Collation) -> Self {
        let pieces = if sees_bytes(collation) {
            cut(pattern.iter().copied().map(char::from), escape.into())
        } else {
            cut(repair(pattern).chars(), escape.into())
        };
        let literals =
            pieces.iter().map(|it| Some(Finder::new(&literal(it, collation)?).into_owned()));
        match literals.collect() {
            Some(literals) => Self::Literal(literals),
            None => Self::General(pieces, collation),
        }
    }
}

fn cut(mut pattern: impl Iterator<Item = char>, escape: char) -> Vec<Piece> {
    let (mut pieces, mut piece) = (Vec::new(), Piece::new());
    while let Some(character) = pattern.next() {
        match character {
            _ if character == escape => piece.push(pattern.next().or(Some(escape))),
            '%' => pieces.push(std::mem::take(&mut piece)),
            '_' => piece.push(None),
            _ => piece.push(Some(character)),
        }
    }
    pieces.push(piece);
    pieces
}

fn literal(piece: &Piece, collation: Collation) -> Option<Vec<u8>> {
    // U+FFFD also matches any byte that is not UTF-8.
    if collation.ignores_case() || piece.contains(&Some(char::REPLACEMENT_CHARACTER)) {
        None
    } else if sees_bytes(collation) {
        piece.iter().map(|it| it.map(|byte| byte as u8)).collect()
    } else {
        piece.iter().copied().collect::<Option<String>>().map(String::into_bytes)
    }
}

fn match_literals(text: &[u8], pieces: &[Finder<'_>]) -> Option<()> {
    let text = text.strip_prefix(pieces[0].needle())?;
    let [_, middle @ .., last] = pieces else { return text.is_empty().then_some(()) };
    let mut text = text.strip_suffix(last.needle())?;
    for piece in middle {
        text = &text[piece.find(text)? + piece.needle().len()..];
    }
    Some(())
}

fn match_pieces(
    mut text: impl DoubleEndedIterator<Item = char> + Clone,
    pieces: &[Piece],
    collation: Collation,
    session: &mut Session,
) -> Result<bool> {
    let fits = |wanted: &Option<char>, found: Option<char>| {
        found.is_some_and(|found| wanted.is_none_or(|it| collation.is_same_character(it, found)))
    };
    if !pieces[0].iter().all(|it| fits(it, text.next())) {
        return Ok(false);
    }
    let [_, middle @ .., last] = pieces else { return Ok(text.next().is_none()) };
    if !last.iter().rev().all(|it| fits(it, text.next_back())) {
        return Ok(false);
    }
    for piece in middle {
        text = loop {
            let mut rest = text.clone();
            let Some(steps) = piece.iter().position(|it| !fits(it, rest.next())) else {
                break rest;
            };
            session.spend(STEP_WORK * (steps + 1))?;
            if text.next().is_none() {
                return Ok(false);
            }
        };
    }
    Ok(true)
}
