//! Functions that look into JSON.
use super::json_path::{definite_path, find, is_definite, path, select};
use super::kernel::{Call, Kernel, Rest, kernels};
use crate::error::{Error, Result};
use crate::session::Session;
use crate::types::{Json, Value};
use std::borrow::Cow;

/// The work of comparing two small values.
const COMPARE_WORK: usize = 5;

pub(super) const KERNELS: &[Kernel] = kernels! {
    JsonExtractSig => extract,
    JsonUnquoteSig => unquote,
    JsonTypeSig => Json::type_name,
    JsonLengthSig => length,
    JsonContainsSig => contains_at,
    JsonMemberOfSig => |item: &Json, array: &Json| array.items().iter().any(|it| it.compare(item).is_eq()),
    JsonValidJsonSig => |_: &Json| true,
    JsonValidStringSig => Json::is_valid,
    JsonValidOthersSig => |_: Value| false,
};

/// Returns an array if the paths could match several values, and NULL if they match none.
fn extract(json: &Json, paths: Rest<'_, &[u8]>, call: &mut Call<'_>) -> Result<Option<Json>> {
    let mut found = Vec::new();
    for (position, text) in (1..).zip(paths.iter()) {
        let Some(text) = text else { return Ok(None) };
        let legs = path(text, position, call)?;
        if paths.len() == 1 && is_definite(&legs) {
            return Ok(find(json, &legs).cloned());
        }
        for value in select(json, &legs, call.session)? {
            call.session.spend(value.bytes())?;
            found.push(value.clone());
        }
    }
    (!found.is_empty()).then(|| Json::Array(found.into()).check_depth()).transpose()
}

fn unquote(text: &[u8]) -> Result<Cow<'_, [u8]>> {
    if let [b'"', .., b'"'] = text
        && let Json::String(unquoted) = Json::parse(text)?
    {
        return Ok(unquoted.into_vec().into());
    }
    Ok(text.into())
}

/// Follows the optional path that is a function's last argument.
fn narrow<'a>(
    json: &'a Json,
    path: Rest<'_, &[u8]>,
    call: &mut Call<'_>,
) -> Result<Option<&'a Json>> {
    match (path.len(), path.get(0)) {
        (0, _) => Ok(Some(json)),
        (1, None) => Ok(None),
        (1, Some(text)) => {
            Ok(find(json, &definite_path(text, call.argument_types.len() - 1, call)?))
        }
        _ => Err(Error::wrong_types()),
    }
}

fn length(json: &Json, path: Rest<'_, &[u8]>, call: &mut Call<'_>) -> Result<Option<u64>> {
    Ok(narrow(json, path, call)?.map(|json| match json {
        Json::Object(members) => members.len() as u64,
        _ => json.items().len() as u64,
    }))
}

fn contains_at(
    json: &Json,
    part: &Json,
    path: Rest<'_, &[u8]>,
    call: &mut Call<'_>,
) -> Result<Option<bool>> {
    narrow(json, path, call)?.map(|it| contains(it, part, call.session)).transpose()
}

/// Returns the first answer that is `decisive` or an error. `true` makes this "any", and `false` "all".
fn decide(decisive: bool, mut answers: impl Iterator<Item = Result<bool>>) -> Result<bool> {
    answers.find(|it| *it != Ok(!decisive)).unwrap_or(Ok(!decisive))
}

fn contains(whole: &Json, part: &Json, session: &mut Session) -> Result<bool> {
    session.spend(COMPARE_WORK)?;
    match (whole, part) {
        (Json::Object(_), Json::Object(members)) => {
            let answers = members.iter().map(|(key, part)| {
                session.spend(key.len())?;
                whole.member(key).map_or(Ok(false), |it| contains(it, part, session))
            });
            decide(false, answers)
        }
        (Json::Array(_), Json::Array(parts)) => {
            decide(false, parts.iter().map(|it| contains(whole, it, session)))
        }
        (Json::Array(items), _) => decide(true, items.iter().map(|it| contains(it, part, session))),
        // Bytes are compared many at a time.
        (Json::String(text) | Json::Opaque(_, text), _) => {
            session.spend(text.len() / 16).map(|()| whole.compare(part).is_eq())
        }
        _ => Ok(whole.compare(part).is_eq()),
    }
}
