//! `/v1/raw/delete-range` and `/v1/raw/checksum`: operations on whole ranges.
use super::operation::{Content, Operation, READ, Reply, Verb, schema};
use super::raw_batch::{batch_reply, status};
use super::{HandlerResult, json, ok};
use crate::error::Problem;
use crate::gate::body::{Body, BodyKind};
use crate::gate::call::Call;
use crate::json::reply::{ChecksumOut, RangeDeletedOut};
use crate::json::request::{DeleteRangeBody, RangeBody};
use crate::pd;
use crate::range::{Bounds, BoundsIn};
use crate::space::Space;
use actix_web::web;
use troupe_types::{Code, KeyRange};

pub const OPERATIONS: &[Operation] = &[
    Operation {
        verb: Verb::Post,
        path: "/v1/raw/delete-range",
        name: "raw_delete_range",
        tag: "raw",
        summary: "Delete a range",
        about: "Requires `prefix`, or both `start` and `end`. To delete an unbounded range or the whole \
                raw space, add `\"all\":true` and set `confirm` to the cluster name. With `dry_run`, rows are only \
                counted. Atomic only within each Region.",
        body: BodyKind::Json,
        takes: Content::Json(schema::<DeleteRangeBody>),
        replies: &[
            Reply {
                status: 200,
                about: "Deleted, or counted in a dry run.",
                content: Content::Json(schema::<RangeDeletedOut>),
            },
            Reply {
                status: 207,
                about: "Partly deleted; retry to delete the rest.",
                content: Content::Json(schema::<RangeDeletedOut>),
            },
        ],
        errors: &[
            Code::BadJson,
            Code::BadRange,
            Code::BadEncoding,
            Code::TooLarge,
            Code::ConfirmationNeeded,
        ],
        curl: "curl localhost:20180/v1/raw/delete-range -d \
               '{\"prefix\":\"user/\",\"dry_run\":true}'",
        writes: true,
        data: true,
        route: || web::to(delete_range),
        ..READ
    },
    Operation {
        verb: Verb::Post,
        path: "/v1/raw/checksum",
        name: "raw_checksum",
        tag: "raw",
        summary: "Compute the checksum of a range",
        about: "Returns the number of rows, their size, and a checksum. Two clusters with the same rows have the \
                same checksum. `{}` stands for the whole raw space.",
        body: BodyKind::Json,
        takes: Content::Json(schema::<RangeBody>),
        replies: &[Reply {
            status: 200,
            about: "The checksum.",
            content: Content::Json(schema::<ChecksumOut>),
        }],
        errors: &[Code::BadJson, Code::BadRange, Code::BadEncoding, Code::TooLarge],
        curl: "curl localhost:20180/v1/raw/checksum -d '{}'",
        data: true,
        route: || web::to(checksum),
        ..READ
    },
];

async fn delete_range(call: Call, body: Body) -> HandlerResult {
    let (range, dry_run) = range_to_delete(&call, Space::Raw, body).await?;
    if dry_run {
        return count(&call, range).await;
    }
    let outcome = call.service().raw_delete_range(range, &call.options()).await;
    batch_reply(outcome, |regions, failed| {
        json(status(&failed), &RangeDeletedOut { regions, rows: None, failed })
    })
}

/// Parses and validates a range deletion. Returns the range and whether this is a dry run.
///
/// # Errors
/// `BAD_JSON`, `UNKNOWN_FIELD`, `BAD_ENCODING`, `BAD_RANGE`, `TOO_LARGE`, `CONFIRMATION_NEEDED`, or
/// any error from PD.
pub(crate) async fn range_to_delete(
    call: &Call,
    space: Space,
    body: Body,
) -> Result<(KeyRange, bool), Problem> {
    let body = call.json::<DeleteRangeBody>(body).await?;
    let bounds = BoundsIn { prefix: body.prefix, start: body.start, end: body.end };
    let range = checked_range(call, space, (&Bounds::from_body(bounds)?, body.all))?;
    if body.all && !body.dry_run {
        confirmed(call, space, body.confirm).await?;
    }
    Ok((range, body.dry_run))
}

/// Checks that any missing bound was omitted deliberately. An empty string is often the result of
/// an unset variable.
fn checked_range(
    call: &Call,
    space: Space,
    (bounds, all): (&Bounds, bool),
) -> Result<KeyRange, Problem> {
    if let Some(name) = bounds.empty() {
        let detail = format!(
            "`{name}` is an empty string; to delete without this bound, omit it and send \
             `\"all\":true` and `confirm`"
        );
        return Err(Problem::new(Code::ConfirmationNeeded, detail));
    }
    let is_bounded = bounds.prefix.is_some() || (bounds.start.is_some() && bounds.end.is_some());
    if is_bounded == all {
        let detail = if all {
            "`all` applies only to a range that omits `start` or `end`"
        } else {
            "a range to delete needs `prefix`, or both `start` and `end`; to omit a bound, send \
             `\"all\":true` and `confirm`"
        };
        return Err(Problem::new(Code::BadRange, detail));
    }
    bounds.stored(call, space)
}

/// Checks that an unbounded deletion was confirmed with the cluster name.
async fn confirmed(call: &Call, space: Space, confirm: Option<String>) -> Result<(), Problem> {
    let name = pd::cluster(call).await?.name;
    if confirm.as_deref() == Some(name.as_str()) {
        return Ok(());
    }
    let detail = format!(
        "to delete an unbounded range of {}, set `confirm` to the cluster's name (GET /v1/cluster)",
        space.name()
    );
    Err(Problem::new(Code::ConfirmationNeeded, detail))
}

async fn count(call: &Call, range: KeyRange) -> HandlerResult {
    let regions = pd::count_regions(call, range.clone()).await?;
    let sum = call.service().raw_checksum(range, &call.options()).await?;
    ok(&RangeDeletedOut { regions, rows: Some(sum.rows), failed: Vec::new() })
}

async fn checksum(call: Call, body: Body) -> HandlerResult {
    let body = call.json::<RangeBody>(body).await?;
    let bounds = BoundsIn { prefix: body.prefix, start: body.start, end: body.end };
    let range = Bounds::from_body(bounds)?.stored(&call, Space::Raw)?;
    let sum = call.service().raw_checksum(range, &call.options()).await?;
    ok(&ChecksumOut::from(sum))
}
