//! `JSON_EXTRACT`, and its paths, such as `$.items[0 to last].price`.
use crate::error::{Error, Result};
use crate::session::Session;
use crate::types::{Json, Value};
use std::collections::BTreeSet;

/// The work of visiting one value.
const VISIT_WORK: usize = 50;

#[derive(Clone, Copy, PartialEq)]
enum Index {
    FromStart(usize),
    FromEnd(usize),
}

enum Leg {
    Member(String),
    AnyMember,
    Item(Index),
    Items(Index, Index),
    AnyItem,
    /// `**`: the value itself and everything within it.
    Descendants,
}

fn index(text: &str) -> Option<Index> {
    let number = |text: &str| text.trim().parse().ok().filter(|_| !text.contains('+'));
    match text.trim().strip_prefix("last").map(str::trim) {
        None => number(text).map(Index::FromStart),
        Some("") => Some(Index::FromEnd(0)),
        Some(rest) => number(rest.strip_prefix('-')?).map(Index::FromEnd),
    }
}

fn array_leg(inside: &str) -> Option<Leg> {
    let Some((first, last)) = inside.split_once(" to ") else {
        return if inside.trim() == "*" {
            Some(Leg::AnyItem)
        } else {
            index(inside).map(Leg::Item)
        };
    };
    match (index(first)?, index(last)?) {
        (Index::FromStart(a), Index::FromStart(b)) | (Index::FromEnd(b), Index::FromEnd(a))
            if a > b =>
        {
            None
        }
        (first, last) => Some(Leg::Items(first, last)),
    }
}

fn member_leg(text: &str) -> Option<(Leg, &str)> {
    if let Some(rest) = text.strip_prefix('*') {
        return Some((Leg::AnyMember, rest));
    } else if text.starts_with('"') {
        let mut quoted = serde_json::Deserializer::from_str(text).into_iter();
        return Some((Leg::Member(quoted.next()?.ok()?), &text[quoted.byte_offset()..]));
    }
    let end = text.find(|it: char| !it.is_alphanumeric() && !"_$".contains(it) && it.is_ascii());
    let (name, rest) = text.split_at(end.unwrap_or(text.len()));
    name.starts_with(|it: char| !it.is_ascii_digit()).then(|| (Leg::Member(name.to_owned()), rest))
}

fn parse(path: &[u8]) -> Option<Vec<Leg>> {
    let (mut rest, mut legs) = (str::from_utf8(path).ok()?.trim().strip_prefix('$')?, Vec::new());
    while let Some((first, after)) = rest.trim_start().split_at_checked(1) {
        let leg;
        (leg, rest) = match first {
            "." => member_leg(after.trim_start())?,
            "[" => {
                after.split_once(']').and_then(|(inside, rest)| Some((array_leg(inside)?, rest)))?
            }
            "*" => (Leg::Descendants, after.strip_prefix('*').filter(|it| !it.is_empty())?),
            _ => return None,
        };
        legs.push(leg);
    }
    rest.is_empty().then_some(legs)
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
    fn follow<'a>(&self, json: &'a Json, found: &mut Vec<&'a Json>) {
        match (self, json) {
            (Self::Member(name), Json::Object(members)) => {
                let position = members.binary_search_by(|(key, _)| key[..].cmp(name.as_bytes()));
                found.extend(position.ok().map(|it| &members[it].1));
            }
            (Self::AnyMember, Json::Object(members)) => {
                found.extend(members.iter().map(|(_, it)| it))
            }
            (Self::AnyItem, Json::Array(items)) => found.extend(items),
            (Self::Item(index), Json::Array(items)) => {
                found.extend(index.within(items).and_then(|it| items.get(it)))
            }
            (Self::Items(first, last), Json::Array(items)) => {
                if let (Some(first), Some(last)) = (first.within(items), last.within(items)) {
                    found.extend(items.iter().take(last.saturating_add(1)).skip(first));
                }
            }
            // Any other value counts as an array of one item.
            (Self::Item(Index::FromStart(0)), _)
            | (Self::Items(Index::FromStart(0), Index::FromStart(_) | Index::FromEnd(0)), _) => {
                found.push(json)
            }
            (Self::Descendants, _) => {
                let mut children = Vec::new();
                found.push(json);
                [Self::AnyItem, Self::AnyMember]
                    .iter()
                    .for_each(|it| it.follow(json, &mut children));
                children.into_iter().for_each(|child| self.follow(child, found));
            }
            _ => {}
        }
    }
}

fn select<'a>(json: &'a Json, legs: &[Leg], session: &mut Session) -> Result<Vec<&'a Json>> {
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

/// Returns an array if the paths could match several values, and NULL if they match none.
pub(super) fn extract(json: &Json, paths: &[Value], session: &mut Session) -> Result<Value> {
    let (mut found, mut is_array) = (Vec::new(), paths.len() > 1);
    for path in paths {
        let Value::String(path) = path else { return Err(Error::wrong_types()) };
        session.spend(path.len() * VISIT_WORK)?;
        let legs = parse(path)
            .ok_or_else(|| Error::Sql(3143, "Invalid JSON path expression".to_owned()))?;
        is_array |= legs.iter().any(|it| !matches!(it, Leg::Member(_) | Leg::Item(_)));
        for value in select(json, &legs, session)? {
            session.spend(value.bytes())?;
            found.push(value.clone());
        }
    }
    let result =
        if is_array && !found.is_empty() { Some(Json::Array(found.into())) } else { found.pop() };
    match result {
        Some(json) if json.depth() > Json::MAX_DEPTH => Err(Error::json_too_deep()),
        result => Ok(result.map(Value::from).unwrap_or_default()),
    }
}
