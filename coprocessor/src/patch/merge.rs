//! JSON Merge Patch (RFC 7396), in one pass over each object.
use super::text::{Entry, Kind, entries, repeated_field};
use super::{Budget, PatchError, check_depth};
use indexmap::IndexMap;
use std::borrow::Cow;

/// Bounds the memory for an operand's fields, which is many times that of their text.
const MAX_FIELDS: usize = 100_000;

/// Returns the fields of the object `operand`, by name and in order.
pub(super) fn fields(operand: &str) -> Result<IndexMap<Cow<'_, str>, Entry>, PatchError> {
    let mut fields = IndexMap::new();
    for entry in entries(operand, 0) {
        fields.insert(entry.name(operand), entry);
        if fields.len() > MAX_FIELDS {
            let why = format!("an object in the patch has more than {MAX_FIELDS} fields");
            return Err(PatchError::TooLarge(why));
        }
    }
    Ok(fields)
}

/// Appends `target`, changed by `patch`, to `out`. New fields come last.
pub(super) fn merge(
    target: &str,
    patch: &str,
    out: &mut String,
    depth: usize,
    budget: &mut Budget,
) -> Result<(), PatchError> {
    if Kind::of(patch) != Kind::Object {
        out.push_str(patch);
        return Ok(());
    }
    let target = if Kind::of(target) == Kind::Object { target } else { "{}" };
    check_depth(depth)?;
    budget.spend(target.len() + patch.len())?;
    let changes = fields(patch)?;
    let mut is_used = vec![false; changes.len()];
    let (mut is_empty, mut last_end) = (true, 1);
    out.push('{');
    for entry in entries(target, 0) {
        let name = entry.name(target);
        let change = match changes.get_full(&*name) {
            Some((index, ..)) if is_used[index] => return Err(repeated_field(&name)),
            Some((index, _, change)) => {
                is_used[index] = true;
                Some(&patch[change.value.clone()])
            }
            None => None,
        };
        let gap = &target[last_end..entry.start];
        last_end = entry.value.end;
        let is_kept = change != Some("null");
        // The first gap is white space. Each other one has a comma, which needs a field on both sides.
        if entry.previous_end.is_none() || (is_kept && !is_empty) {
            out.push_str(gap);
        }
        if is_kept {
            is_empty = false;
            out.push_str(&target[entry.start..entry.value.start]);
            match change {
                Some(change) => merge(&target[entry.value], change, out, depth + 1, budget)?,
                None => out.push_str(&target[entry.value]),
            }
        }
    }
    for (entry, is_used) in changes.values().zip(is_used) {
        let value = &patch[entry.value.clone()];
        if !is_used && value != "null" {
            out.extend([if is_empty { "" } else { "," }, entry.quoted_name(patch), ":"]);
            is_empty = false;
            merge("{}", value, out, depth + 1, budget)?;
        }
    }
    out.push_str(&target[last_end..]);
    Ok(())
}
