//! `LIKE`. Unlike `=`, it compares one character at a time, and trailing spaces count.
use crate::error::Result;
use crate::session::Session;
use crate::types::Collation;

/// The work of comparing two characters.
const STEP_WORK: usize = 4;

/// Returns the first character and the rest. A byte that is not UTF-8 counts as one.
fn split(text: &[u8], collation: Collation) -> Option<(u32, &[u8])> {
    let (first, rest) = text.split_first()?;
    if first.is_ascii() || collation == Collation::Binary {
        return Some(((*first).into(), rest));
    }
    Some(match text[..text.len().min(4)].utf8_chunks().next()?.valid().chars().next() {
        Some(character) => (character.into(), &text[character.len_utf8()..]),
        None => (char::REPLACEMENT_CHARACTER.into(), rest),
    })
}

enum Token {
    AnyText,
    AnyCharacter,
    Character(u32),
}

fn token(pattern: &[u8], escape: u32, collation: Collation) -> Option<(Token, &[u8])> {
    let (character, rest) = split(pattern, collation)?;
    if character == escape {
        let (character, rest) = split(rest, collation).unwrap_or((escape, rest));
        return Some((Token::Character(character), rest));
    }
    Some(match char::from_u32(character) {
        Some('%') => (Token::AnyText, rest),
        Some('_') => (Token::AnyCharacter, rest),
        _ => (Token::Character(character), rest),
    })
}

pub(super) fn matches(
    mut text: &[u8],
    mut pattern: &[u8],
    escape: u32,
    collation: Collation,
    session: &mut Session,
) -> Result<bool> {
    // The pattern after the last `%`, and the text at which it is being tried.
    let mut attempt = None;
    loop {
        session.spend(STEP_WORK)?;
        (pattern, text) = match (token(pattern, escape, collation), split(text, collation)) {
            (None, None) | (Some((Token::AnyText, [])), _) => return Ok(true),
            (Some((Token::AnyText, pattern)), _) => *attempt.insert((pattern, text)),
            (Some((Token::AnyCharacter, pattern)), Some((_, text))) => (pattern, text),
            (Some((Token::Character(a), pattern)), Some((b, text)))
                if collation.is_same_character(a, b) =>
            {
                (pattern, text)
            }
            _ => match attempt
                .and_then(|(pattern, text)| Some((pattern, split(text, collation)?.1)))
            {
                Some(next) => *attempt.insert(next),
                None => return Ok(false),
            },
        };
    }
}
