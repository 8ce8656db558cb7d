//! Decodes and validates patches, and conditions on fields.
use crate::error::Problem;
use crate::gate::body::Body;
use crate::gate::call::{Call, header_text};
use crate::json::strict::not_one_of;
use crate::json::txn::patch::{FieldIs, PatchOpIn};
use actix_web::HttpRequest;
use serde::Deserialize;
use serde_json::value::RawValue;
use troupe_coprocessor::patch::check;
use troupe_types::txn::patch::{FieldTest, PatchAction, PatchOp};
use troupe_types::txn::session::{Comparison, Condition};

const JSON_PATCH: &str = "application/json-patch+json";
const MERGE_PATCH: &str = "application/merge-patch+json";
const OPS: &[&str] = &["add", "remove", "replace", "move", "copy", "test", "increment", "merge"];

/// Decodes the body of a PATCH: an array of operations, or an object to merge.
///
/// # Errors
/// `BAD_JSON`, `BAD_PARAMETER`, `TOO_LARGE`, `UNKNOWN_FIELD`.
pub async fn of_body(
    request: &HttpRequest,
    call: &Call,
    body: Body,
) -> Result<Vec<PatchOp>, Problem> {
    let media = header_text(request.headers(), "content-type")?.unwrap_or_default();
    let media = media.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let first = body.0.trim_ascii_start().first().copied();
    let detail = match (first, media.as_str()) {
        (Some(b'['), MERGE_PATCH) => "a merge patch must be an object",
        (Some(b'['), _) => return ops(call.json(body).await?, None),
        (_, JSON_PATCH) => "a JSON Patch must be an array of operations",
        (Some(b'{'), _) if media != MERGE_PATCH && is_single_op(&body.0) => {
            "the body looks like one operation: put it in [ ], or send it as \
             application/merge-patch+json to set the fields `op` and `path`"
        }
        (Some(b'{'), _) => {
            let merge: Box<RawValue> = call.json(body).await?;
            return ops(Vec::new(), Some(Box::<str>::from(merge).into()));
        }
        _ => "the body must be an object of fields or an array of operations; PUT replaces a value",
    };
    Err(Problem::bad_parameter("body", detail))
}

/// Merging such a body would succeed, and add fields that nobody wants.
fn is_single_op(body: &[u8]) -> bool {
    /// A larger body is not worth parsing twice.
    const MAX_BYTES: usize = 64 << 10;
    #[derive(Deserialize)]
    struct Head {
        op: String,
        path: String,
    }
    let is_op = |head: Head| OPS.contains(&head.op.as_str()) && head.path.starts_with('/');
    body.len() <= MAX_BYTES && serde_json::from_slice(body).is_ok_and(is_op)
}

/// Returns the operations for `given`, followed by one for `merge`.
///
/// # Errors
/// `BAD_PARAMETER`, `TOO_LARGE`.
pub fn ops(given: Vec<PatchOpIn>, merge: Option<String>) -> Result<Vec<PatchOp>, Problem> {
    let mut all = Vec::with_capacity(given.len());
    for (index, op) in given.into_iter().enumerate() {
        all.extend(op_of(op).map_err(|problem| {
            let detail = format!("operation {index}: {}", problem.detail).into();
            Problem { detail, ..problem }
        })?);
    }
    if let Some(merge) = merge {
        all.push(checked("", PatchAction::Merge(merge))?);
    }
    Ok(all)
}

/// A `test` gives one operation for each of its comparisons.
fn op_of(op: PatchOpIn) -> Result<Vec<PatchOp>, Problem> {
    let PatchOpIn { op, path, mut from, mut value, mut default, eq, ne, lt, le, gt, ge, exists } =
        op;
    let needed = |name: &str, field: &mut Option<String>| {
        field.take().ok_or_else(|| Problem::bad_parameter(name, format!("`{op}` needs `{name}`")))
    };
    let (path, mut tests) = tests_of(FieldIs { path, eq, ne, lt, le, gt, ge, exists });
    let actions = match op.as_str() {
        "add" => vec![PatchAction::Add(needed("value", &mut value)?)],
        "remove" => vec![PatchAction::Remove],
        "replace" => vec![PatchAction::Replace(needed("value", &mut value)?)],
        "move" => vec![PatchAction::Move { from: needed("from", &mut from)? }],
        "copy" => vec![PatchAction::Copy { from: needed("from", &mut from)? }],
        "merge" => vec![PatchAction::Merge(needed("value", &mut value)?)],
        "increment" => {
            vec![PatchAction::Increment {
                by: needed("value", &mut value)?,
                default: default.take(),
            }]
        }
        "test" => {
            tests.extend(value.take().map(|value| FieldTest::Compare(Comparison::Eq, value)));
            if tests.is_empty() {
                let detail = "`test` needs `value`, `exists`, `eq`, `ne`, `lt`, `le`, `gt` or `ge`";
                return Err(Problem::bad_parameter("value", detail));
            }
            tests.drain(..).map(PatchAction::Test).collect()
        }
        other => return Err(not_one_of("op", other, OPS)),
    };
    let unused = [
        ("`from`", from.is_some()),
        ("`value`", value.is_some()),
        ("`default`", default.is_some()),
        ("comparison; put a `test` before it", !tests.is_empty()),
    ];
    if let Some((what, _)) = unused.into_iter().find(|(_, is_given)| *is_given) {
        return Err(Problem::bad_parameter("op", format!("`{op}` takes no {what}")));
    }
    actions.into_iter().map(|action| checked(&path, action)).collect()
}

/// Returns one condition for each comparison in `field`.
///
/// # Errors
/// `BAD_PARAMETER`, `TOO_LARGE`.
pub fn conditions(field: FieldIs) -> Result<Vec<Condition>, Problem> {
    let (path, tests) = tests_of(field);
    if tests.is_empty() {
        let detail = "a condition on a field needs `exists`, `eq`, `ne`, `lt`, `le`, `gt` or `ge`";
        return Err(Problem::bad_parameter("fields", detail));
    }
    let condition = |test: FieldTest| -> Result<Condition, Problem> {
        checked(&path, PatchAction::Test(test.clone()))?;
        Ok(Condition::Field(path.clone(), test))
    };
    tests.into_iter().map(condition).collect()
}

fn tests_of(FieldIs { path, eq, ne, lt, le, gt, ge, exists }: FieldIs) -> (String, Vec<FieldTest>) {
    let operands = [
        (Comparison::Eq, eq),
        (Comparison::Ne, ne),
        (Comparison::Lt, lt),
        (Comparison::Le, le),
        (Comparison::Gt, gt),
        (Comparison::Ge, ge),
    ];
    let compare = |(how, operand): (_, Option<String>)| Some(FieldTest::Compare(how, operand?));
    let compares = operands.into_iter().filter_map(compare);
    (path, exists.map(FieldTest::Exists).into_iter().chain(compares).collect())
}

fn checked(path: &str, action: PatchAction) -> Result<PatchOp, Problem> {
    let op = PatchOp { path: path.to_owned(), action };
    check(&op).map_err(|error| Problem::new(error.code(), error.to_string()))?;
    Ok(op)
}
