//! Functions that build JSON, or return a changed copy of it.
//!
//! Changes apply from left to right, so each path sees the result of those before it. SQL's NULL as
//! a document or a path gives NULL. As a value to store, it becomes JSON's `null`.
use super::json_path::{Leg, definite_path, find_mut};
use super::kernel::{Call, Kernel, Rest, kernels};
use crate::error::{Error, Result};
use crate::types::{Json, Value};
use std::collections::BTreeMap;
use std::mem::take;

/// Arguments in pairs of a string and a JSON value.
type Pairs<'a> = Rest<'a, Value>;

pub(super) const KERNELS: &[Kernel] = kernels! {
    JsonArraySig => array,
    JsonObjectSig => object,
    JsonSetSig => |json: &Json, pairs: Pairs<'_>, call: &mut Call<'_>| edit(json, pairs, set, call),
    JsonInsertSig => |json: &Json, pairs: Pairs<'_>, call: &mut Call<'_>| edit(json, pairs, insert, call),
    JsonReplaceSig => |json: &Json, pairs: Pairs<'_>, call: &mut Call<'_>| edit(json, pairs, replace, call),
    JsonArrayAppendSig => |json: &Json, pairs: Pairs<'_>, call: &mut Call<'_>| edit(json, pairs, append, call),
    JsonRemoveSig => remove_all,
    JsonMergeSig => merge_all,
    JsonMergePatchSig => patch_all,
};

/// Returns the pair whose string is at `position`.
fn pair(pairs: Pairs<'_>, position: usize) -> Result<(Option<&[u8]>, Json)> {
    if position + 1 >= pairs.len() {
        return Err(Error::wrong_types());
    }
    let value = pairs.get_as::<&Json>(position + 1)?;
    Ok((pairs.get_as::<&[u8]>(position)?, value.cloned().unwrap_or_default()))
}

fn array(items: Rest<'_, &Json>) -> Result<Json> {
    Json::Array(items.iter().map(|it| it.cloned().unwrap_or_default()).collect()).check_depth()
}

fn object(pairs: Pairs<'_>) -> Result<Json> {
    let unnamed =
        || Error::Sql(3158, "JSON documents may not contain NULL member names.".to_owned());
    let mut members = BTreeMap::new();
    for position in (0..pairs.len()).step_by(2) {
        let (name, value) = pair(pairs, position)?;
        members.insert(Json::key(name.ok_or_else(unnamed)?)?, value);
    }
    Json::Object(members.into_iter().collect()).check_depth()
}

fn edit(
    json: &Json,
    pairs: Pairs<'_>,
    change: fn(&mut Json, &[Leg], Json) -> Result<()>,
    call: &mut Call<'_>,
) -> Result<Option<Json>> {
    let mut json = json.clone();
    for position in (0..pairs.len()).step_by(2) {
        let (Some(path), value) = pair(pairs, position)? else { return Ok(None) };
        call.session.spend(walk_work(&json))?;
        change(&mut json, &definite_path(path, 1 + position, call)?, value)?;
        json = json.check_depth()?;
    }
    Ok(Some(json))
}

/// Estimates the work of one change, which visits or moves values but copies no text.
fn walk_work(json: &Json) -> usize {
    10 + json.children().map(walk_work).sum::<usize>()
}

fn resize<T>(list: &mut Box<[T]>, change: impl FnOnce(&mut Vec<T>)) {
    let mut changed = take(list).into_vec();
    change(&mut changed);
    *list = changed.into();
}

fn into_items(json: Json) -> Vec<Json> {
    if let Json::Array(items) = json { items.into() } else { vec![json] }
}

fn push(array: &mut Json, value: Json) {
    *array = Json::Array(into_items(take(array)).into_iter().chain([value]).collect());
}

fn set(json: &mut Json, legs: &[Leg], value: Json) -> Result<()> {
    if find_mut(json, legs).is_some() {
        replace(json, legs, value)
    } else {
        insert(json, legs, value)
    }
}

fn replace(json: &mut Json, legs: &[Leg], value: Json) -> Result<()> {
    if let Some(old) = find_mut(json, legs) {
        *old = value;
    }
    Ok(())
}

/// Adds a value only if its parent exists. Any index that is not in use stands for the array's end.
fn insert(json: &mut Json, legs: &[Leg], value: Json) -> Result<()> {
    let Some((last, to_parent)) = legs.split_last() else { return Ok(()) };
    match (last, find_mut(json, to_parent).filter(|it| last.position(it).is_none())) {
        (Leg::Item(_), Some(parent)) => push(parent, value),
        (Leg::Member(name), Some(Json::Object(members))) => {
            let key = Json::key(name.as_bytes())?;
            let position = members.partition_point(|it| it.0 < key);
            resize(members, |it| it.insert(position, (key, value)));
        }
        _ => {}
    }
    Ok(())
}

fn append(json: &mut Json, legs: &[Leg], value: Json) -> Result<()> {
    if let Some(array) = find_mut(json, legs) {
        push(array, value);
    }
    Ok(())
}

fn remove_all(json: &Json, paths: Rest<'_, &[u8]>, call: &mut Call<'_>) -> Result<Option<Json>> {
    let no_legs =
        || Error::Sql(3153, "The path expression '$' is not allowed in this context.".to_owned());
    call.session.spend(walk_work(json).saturating_mul(paths.len()))?;
    let mut json = json.clone();
    for (position, path) in (1..).zip(paths.iter()) {
        let Some(path) = path else { return Ok(None) };
        let legs = definite_path(path, position, call)?;
        let (last, to_parent) = legs.split_last().ok_or_else(no_legs)?;
        let Some(parent) = find_mut(&mut json, to_parent) else { continue };
        match (last.position(parent), last, parent) {
            (Some(i), Leg::Member(_), Json::Object(members)) => {
                resize(members, |it| drop(it.remove(i)))
            }
            (Some(i), _, Json::Array(items)) => resize(items, |it| drop(it.remove(i))),
            _ => {}
        }
    }
    Ok(Some(json))
}

/// Joins the members of two objects. `combine` gets the old value, if any, and may drop the member.
fn join(
    old: Json,
    new: &[(Box<[u8]>, Json)],
    combine: fn(Option<Json>, &Json) -> Option<Json>,
) -> Json {
    let mut members =
        if let Json::Object(old) = old { BTreeMap::from_iter(old) } else { BTreeMap::new() };
    for (key, value) in new {
        if let Some(combined) = combine(members.remove(key), value) {
            members.insert(key.clone(), combined);
        }
    }
    Json::Object(members.into_iter().collect())
}

/// Keeps every value: two objects become one, and anything else becomes an array.
fn merge(old: Option<Json>, new: &Json) -> Json {
    match (old, new) {
        (None, _) => new.clone(),
        (Some(old @ Json::Object(_)), Json::Object(new)) => {
            join(old, new, |old, new| Some(merge(old, new)))
        }
        (Some(old), _) => {
            Json::Array(into_items(old).into_iter().chain(new.items().iter().cloned()).collect())
        }
    }
}

fn merge_all(documents: Rest<'_, &Json>, call: &mut Call<'_>) -> Result<Option<Json>> {
    let Some(documents) = documents.iter().collect::<Option<Vec<_>>>() else { return Ok(None) };
    call.session.spend(
        documents.iter().map(|it| it.bytes()).sum::<usize>().saturating_mul(documents.len()),
    )?;
    let warning = "JSON_MERGE is deprecated and will be removed in a future release.";
    call.session.warn(Error::Sql(1681, warning.to_owned()));
    // TiDB merges neighbouring objects first, even if they follow an array.
    (documents.chunk_by(|a, b| matches!((a, b), (Json::Object(_), Json::Object(_)))))
        .filter_map(|run| run.iter().fold(None, |old, new| Some(merge(old, new))))
        .reduce(|old, new| merge(Some(old), &new))
        .map(Json::check_depth)
        .transpose()
}

/// Applies a patch as in RFC 7396: an object changes members, in which `null` deletes. Anything else replaces.
fn patch(old: Json, new: &Json) -> Json {
    let Json::Object(members) = new else { return new.clone() };
    join(old, members, |old, new| {
        (!matches!(new, Json::Null)).then(|| patch(old.unwrap_or_default(), new))
    })
}

/// NULL stands for an unknown document, so the result is known again after a patch that replaces everything.
fn patch_all(
    first: Option<&Json>,
    patches: Rest<'_, &Json>,
    call: &mut Call<'_>,
) -> Result<Option<Json>> {
    patches.iter().try_fold(first.cloned(), |old, new| {
        call.session.spend(old.as_ref().map_or(0, Json::bytes))?;
        Ok(match new {
            Some(new @ Json::Object(_)) => old.map(|it| patch(it, new)),
            _ => new.cloned(),
        })
    })
}
