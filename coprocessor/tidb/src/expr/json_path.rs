//! Paths into JSON, such as `$.items[0 to last].price`.
//!
//! `$` is the document, and each leg leads from a value to some of its children. A path without
//! wildcards and ranges is *definite*: it names at most one value, and only such a path can be edited.
//! For an index, a value that is not an array counts as an array of one item, so `$[0]` of `7` is `7`.
use super::kernel::Call;
use crate::error::{Error, Result};
use crate::session::Session;
use crate::types::Json;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The work of visiting one value.
const VISIT_WORK: usize = 50;

#[derive(Clone, Copy)]
pub(super) enum Index {
    FromStart(usize),
    FromEnd(usize),
}

pub(super) enum Leg {
    Member(String),
    AnyMember,
    Item(Index),
    Items(Index, Index),
    AnyItem,
    /// `**`: the value itself and everything within it.
    Descendants,
}

/// Holds the text that is left. After a failure, that starts where TiDB reports the error.
struct Parser<'a>(&'a str);

impl<'a> Parser<'a> {
    fn take(&mut self, mut is_wanted: impl FnMut(char) -> bool) -> &'a str {
        let taken;
        (taken, self.0) = self.0.split_at(self.0.find(|it| !is_wanted(it)).unwrap_or(self.0.len()));
        taken
    }

    /// Skips spaces, and then `token` if it comes next.
    fn skip(&mut self, token: &str) -> bool {
        self.0 = self.0.trim_start();
        self.0.strip_prefix(token).map(|rest| self.0 = rest).is_some()
    }

    /// Skips one character, even if it is the wrong one.
    fn require(&mut self, wanted: char) -> Option<()> {
        let found = self.0.chars().next()?;
        self.0 = &self.0[found.len_utf8()..];
        (found == wanted).then_some(())
    }

    fn number(&mut self) -> Option<usize> {
        self.0 = self.0.trim_start();
        let number: u32 = self.take(|it| it.is_ascii_digit()).parse().ok()?;
        (!self.0.is_empty()).then_some(number as usize)
    }

    fn index(&mut self) -> Option<Index> {
        let mut ahead = Self(self.0);
        let index = if ahead.skip("last") {
            Index::FromEnd(if ahead.skip("-") { ahead.number()? } else { 0 })
        } else {
            Index::FromStart(ahead.number()?)
        };
        *self = ahead;
        Some(index)
    }

    fn items(&mut self) -> Option<Leg> {
        use Index::{FromEnd, FromStart};
        let first = self.index()?;
        if self.0.starts_with("to") && matches!(first, FromStart(_)) || !self.skip("to") {
            return Some(Leg::Item(first));
        }
        let has_space = !self.take(char::is_whitespace).is_empty();
        match (first, has_space.then(|| self.index())??) {
            (FromStart(a), FromStart(b)) | (FromEnd(b), FromEnd(a)) if a > b => None,
            (first, last) => Some(Leg::Items(first, last)),
        }
    }

    fn name(&mut self) -> Option<String> {
        let unescape = |text| serde_json::from_str::<String>(&format!("\"{text}\"")).ok();
        if self.skip("\"") {
            let mut is_escaped = false;
            let text = self.take(|it| {
                let is_inside = is_escaped || it != '"';
                is_escaped = !is_escaped && it == '\\';
                is_inside
            });
            return self.require('"').and(unescape(text));
        }
        let name = unescape(self.take(|it| !it.is_whitespace() && !".[*".contains(it)))?;
        let is_word =
            name.chars().all(|it| it.is_alphanumeric() || "_$".contains(it) || !it.is_ascii());
        (is_word && name.starts_with(|it: char| !it.is_ascii_digit())).then_some(name)
    }

    fn leg(&mut self) -> Option<Leg> {
        if self.skip(".") {
            if self.skip("*") { Some(Leg::AnyMember) } else { self.name().map(Leg::Member) }
        } else if self.skip("[") {
            let leg = if self.skip("*") { Leg::AnyItem } else { self.items()? };
            self.0 = self.0.trim_start();
            self.require(']').map(|()| leg)
        } else {
            self.skip("*").then(|| self.require('*'))??;
            self.0.trim_start().starts_with(|it| it != '*').then_some(Leg::Descendants)
        }
    }
}

fn parse(text: &str) -> Result<Vec<Leg>> {
    let wrong_at = |position: usize| {
        let text = "Invalid JSON path expression. The error is around character position";
        Error::Sql(3143, format!("{text} {position}."))
    };
    let mut parser = Parser(text.trim_start().strip_prefix('$').ok_or_else(|| wrong_at(1))?);
    let mut legs = Vec::new();
    while !parser.0.trim_start().is_empty() {
        let leg = parser.leg();
        legs.push(leg.ok_or_else(|| wrong_at(text.chars().count() - parser.0.chars().count()))?);
    }
    Ok(legs)
}

/// Parses the argument at `position`, only once if it is constant.
pub(super) fn path(text: &[u8], position: usize, call: &mut Call<'_>) -> Result<Arc<Vec<Leg>>> {
    call.prepared(&[position], |call| {
        call.session.spend(text.len() * VISIT_WORK)?;
        let legs = parse(&String::from_utf8_lossy(text))?;
        let bytes = text.len() + legs.capacity() * size_of::<Leg>();
        Ok((legs, bytes))
    })
}

pub(super) fn is_definite(legs: &[Leg]) -> bool {
    legs.iter().all(|it| matches!(it, Leg::Member(_) | Leg::Item(_)))
}

pub(super) fn definite_path(
    text: &[u8],
    position: usize,
    call: &mut Call<'_>,
) -> Result<Arc<Vec<Leg>>> {
    let message = "In this situation, path expressions may not contain the * and ** tokens or an array range.";
    let legs = path(text, position, call)?;
    is_definite(&legs).then_some(legs).ok_or_else(|| Error::Sql(3149, message.to_owned()))
}

impl Index {
    /// Returns `None` for a position before the first item.
    fn within(self, items: &[Json]) -> Option<usize> {
        match self {
            Self::FromStart(position) => Some(position),
            Self::FromEnd(distance) => items.len().checked_sub(1)?.checked_sub(distance),
        }
    }
}

impl Leg {
    /// Returns the position of the member or the item that a definite leg leads to.
    pub(super) fn position(&self, json: &Json) -> Option<usize> {
        match (self, json) {
            (Self::Member(name), Json::Object(members)) => {
                members.binary_search_by(|(key, _)| key[..].cmp(name.as_bytes())).ok()
            }
            (Self::Item(index), _) => {
                index.within(json.items()).filter(|it| *it < json.items().len())
            }
            _ => None,
        }
    }

    fn child<'a>(&self, json: &'a Json) -> Option<&'a Json> {
        match self {
            Self::Member(name) => json.member(name.as_bytes()),
            // As in TiKV, `last` reads only from a real array.
            Self::Item(Index::FromEnd(_)) if !matches!(json, Json::Array(_)) => None,
            _ => json.items().get(self.position(json)?),
        }
    }

    fn follow<'a>(&self, json: &'a Json, found: &mut Vec<&'a Json>) {
        match (self, json) {
            (Self::AnyMember, Json::Object(_)) | (Self::AnyItem, Json::Array(_)) => {
                found.extend(json.children())
            }
            (Self::Items(first, last), _) => {
                let items = json.items();
                if let (Some(first), Some(last)) = (first.within(items), last.within(items)) {
                    found.extend(items.iter().take(last.saturating_add(1)).skip(first));
                }
            }
            (Self::Descendants, _) => {
                found.push(json);
                json.children().for_each(|child| self.follow(child, found));
            }
            _ => found.extend(self.child(json)),
        }
    }
}

/// Follows a definite path.
pub(super) fn find<'a>(json: &'a Json, legs: &[Leg]) -> Option<&'a Json> {
    legs.iter().try_fold(json, |json, leg| leg.child(json))
}

pub(super) fn find_mut<'a>(json: &'a mut Json, legs: &[Leg]) -> Option<&'a mut Json> {
    legs.iter().try_fold(json, |json, leg| {
        let position = leg.position(json)?;
        Some(match (leg, json) {
            (Leg::Member(_), Json::Object(members)) => &mut members[position].1,
            (_, Json::Array(items)) => &mut items[position],
            (_, only_item) => only_item,
        })
    })
}

/// Returns each value that a path leads to, once.
pub(super) fn select<'a>(
    json: &'a Json,
    legs: &[Leg],
    session: &mut Session,
) -> Result<Vec<&'a Json>> {
    legs.iter().try_fold(vec![json], |current, leg| {
        let (mut found, mut seen) = (Vec::new(), BTreeSet::new());
        for json in current {
            let before = found.len();
            leg.follow(json, &mut found);
            session.spend((1 + found.len() - before) * VISIT_WORK)?;
        }
        found.retain(|it| seen.insert(std::ptr::from_ref(*it)));
        Ok(found)
    })
}
