//! `/v1/{kv,raw}/delete-range` and `/v1/raw/checksum`: operations on whole ranges.
use super::batch::partial_reply;
use super::{HandlerResult, ok};
use crate::error::Problem;
use crate::gate::body::Body;
use crate::gate::call::Call;
use crate::json::reply::{ChecksumOut, RangeDeletedOut};
use crate::json::request::{DeleteRangeBody, RangeBody};
use crate::json::txn::row::KvRangeDeleted;
use crate::operation::{Audience, BodyKind, Content, Operation, READ, Reply, Verb, schema};
use crate::services::pd;
use crate::services::range::{Bounds, BoundsIn};
use crate::services::space::Space;
use actix_web::web;
use troupe_actors::client::kv_service::ScanOptions;
use troupe_types::{Code, KeyRange};

/// Rows counted at a time.
const PAGE_ROWS: u32 = 10_000;

const DELETE: Operation = Operation {
    verb: Verb::Post,
    summary: "Delete a range",
    body: BodyKind::Json,
    takes: Content::Json(schema::<DeleteRangeBody>),
    writes: true,
    data: true,
    audience: Audience::Users,
    route: || web::to(delete),
    ..READ
};

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/kv/delete-range",
        name: "kv_delete_range",
        tag: "kv",
        about: "Requires `prefix`, or both `start` and `end`. To delete an unbounded range or the whole \
                transactional space, add `\"all\":true` and set `confirm` to the cluster name. With `dry_run`, \
                rows are only counted. Rows are deleted in several transactions; the deletion as a whole is not \
                atomic.",
        replies: &[
            Reply::json::<KvRangeDeleted>(200, "Deleted, or counted in a dry run."),
            Reply::json::<KvRangeDeleted>(207, "Partly deleted; retry to delete the rest."),
        ],
        errors: &[
            Code::BadJson,
            Code::BadRange,
            Code::BadEncoding,
            Code::TooLarge,
            Code::ConfirmationNeeded,
            Code::WriteConflict,
            Code::LockWaitTimeout,
            Code::TxnOutcomeUnknown,
            Code::PdUnavailable,
        ],
        curl: "curl localhost:20180/v1/kv/delete-range -d '{\"prefix\":\"user/\",\"dry_run\":true}'",
        ..DELETE
    },
    Operation {
        path: "/v1/raw/delete-range",
        name: "raw_delete_range",
        tag: "raw",
        about: "Requires `prefix`, or both `start` and `end`. To delete an unbounded range or the whole \
                raw space, add `\"all\":true` and set `confirm` to the cluster name. With `dry_run`, rows are only \
                counted. Atomic only within each Region.",
        replies: &[
            Reply::json::<RangeDeletedOut>(200, "Deleted, or counted in a dry run."),
            Reply::json::<RangeDeletedOut>(207, "Partly deleted; retry to delete the rest."),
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
        ..DELETE
    },
    Operation {
        verb: Verb::Post,
        path: "/v1/raw/checksum",
        name: "raw_checksum",
        tag: "raw",
        summary: "Compute the checksum of a range",
        about: "Returns the number of rows, their size, and a checksum. Two clusters with the same rows have the \
                same checksum. The body `{}` selects the whole raw space.",
        body: BodyKind::Json,
        takes: Content::Json(schema::<RangeBody>),
        replies: &[Reply::json::<ChecksumOut>(200, "The checksum.")],
        errors: &[Code::BadJson, Code::BadRange, Code::BadEncoding, Code::TooLarge],
        curl: "curl localhost:20180/v1/raw/checksum -d '{}'",
        data: true,
        audience: Audience::Users,
        route: || web::to(checksum),
        ..READ
    },
];

async fn delete(space: Space, call: Call, body: Body) -> HandlerResult {
    let body = call.json::<DeleteRangeBody>(body).await?;
    let bounds = BoundsIn { prefix: body.prefix, start: body.start, end: body.end };
    let range = checked_range(&call, space, &Bounds::from_body(bounds)?, body.all)?;
    if body.dry_run {
        return dry_run(&call, space, range).await;
    }
    if body.all {
        check_confirmation(&call, space, body.confirm).await?;
    }
    match space {
        Space::Raw => {
            let outcome = call.service().raw_delete_range(range, &call.options()).await;
            partial_reply(outcome, |regions, failed| RangeDeletedOut {
                regions,
                rows: None,
                failed,
            })
        }
        Space::Txn => {
            let outcome = call.service().txn_delete_range(range, &call.options()).await;
            partial_reply(outcome, |rows, failed| KvRangeDeleted { rows, failed })
        }
    }
}

/// Checks that any missing bound was omitted deliberately. An empty string is often the result of
/// an unset variable.
fn checked_range(
    call: &Call,
    space: Space,
    bounds: &Bounds,
    all: bool,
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
async fn check_confirmation(
    call: &Call,
    space: Space,
    confirm: Option<String>,
) -> Result<(), Problem> {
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

async fn dry_run(call: &Call, space: Space, range: KeyRange) -> HandlerResult {
    match space {
        Space::Raw => {
            // This comes first, because it checks the permissions.
            let sum = call.service().raw_checksum(range.clone(), &call.options()).await?;
            let regions = pd::count_regions(call, range).await?;
            ok(&RangeDeletedOut { regions, rows: Some(sum.rows), failed: Vec::new() })
        }
        Space::Txn => {
            ok(&KvRangeDeleted { rows: count_rows(call, range).await?, failed: Vec::new() })
        }
    }
}

/// Counts the transactional rows in `range`, from a single snapshot.
async fn count_rows(call: &Call, mut range: KeyRange) -> Result<u64, Problem> {
    let scan = ScanOptions {
        limit: PAGE_ROWS,
        max_bytes: call.state.parts.config.limits.scan_bytes.bytes(),
        reverse: false,
        keys_only: true,
    };
    let (options, mut at, mut rows) = (call.options(), None, 0);
    loop {
        let page = call.service().txn_scan(range, scan, at, &options).await?;
        rows += page.rows.len() as u64;
        at = Some(page.read_ts);
        match page.rest {
            Some(rest) => range = rest,
            None => return Ok(rows),
        }
    }
}

async fn checksum(call: Call, body: Body) -> HandlerResult {
    let body = call.json::<RangeBody>(body).await?;
    let bounds = BoundsIn { prefix: body.prefix, start: body.start, end: body.end };
    let range = Bounds::from_body(bounds)?.stored(&call, Space::Raw)?;
    let sum = call.service().raw_checksum(range, &call.options()).await?;
    ok(&ChecksumOut::from(sum))
}
