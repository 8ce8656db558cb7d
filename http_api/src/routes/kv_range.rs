//! `/v1/kv/delete-range` and `/v1/kv/history/{key}`.
use super::operation::{
    Content, ENC, Operation, ParamType, READ, Reply, Verb, path, query, schema,
};
use super::raw_batch::{batch_reply, status};
use super::raw_range::range_to_delete;
use super::{HandlerResult, json, json_rows, ok};
use crate::cursor::{self, ListingParams, Place, flags};
use crate::error::Problem;
use crate::gate::body::{Body, BodyKind};
use crate::gate::call::Call;
use crate::json::bytes::KEY_ENCODINGS;
use crate::json::request::DeleteRangeBody;
use crate::json::txn::locks::HistoryOut;
use crate::json::txn::row::KvRangeDeleted;
use crate::rows::{key_in_path, not_found};
use crate::space::Space;
use actix_web::{HttpRequest, HttpResponse, web};
use troupe_actors::kv_service::ScanOptions;
use troupe_types::key::successor;
use troupe_types::txn::MvccHistory;
use troupe_types::{Code, KeyRange, Timestamp};

const PATH_PREFIX: &str = "/v1/kv/history/";
/// Rows counted at a time.
const PAGE_ROWS: u32 = 10_000;

pub const OPERATIONS: &[Operation] = &[
    Operation {
        verb: Verb::Post,
        path: "/v1/kv/delete-range",
        name: "kv_delete_range",
        tag: "kv",
        summary: "Delete a range",
        about: "Requires `prefix`, or both `start` and `end`. To delete an unbounded range or the whole \
                transactional space, add `\"all\":true` and set `confirm` to the cluster name. With `dry_run`, \
                rows are only counted. Rows are deleted in several transactions; the deletion as a whole is not \
                atomic.",
        body: BodyKind::Json,
        takes: Content::Json(schema::<DeleteRangeBody>),
        replies: &[
            Reply {
                status: 200,
                about: "Deleted, or counted in a dry run.",
                content: Content::Json(schema::<KvRangeDeleted>),
            },
            Reply {
                status: 207,
                about: "Partly deleted; retry to delete the rest.",
                content: Content::Json(schema::<KvRangeDeleted>),
            },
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
        writes: true,
        data: true,
        route: || web::to(delete_range),
        ..READ
    },
    Operation {
        path: "/v1/kv/history/{key:.*}",
        name: "kv_history",
        tag: "kv",
        summary: "Get a key's history",
        about: "Returns everything stored for the key: its lock, and the commit records that have not been \
                garbage-collected, newest first.",
        params: &[
            path("key", ParamType::Text, "The key, as in `/v1/kv/keys/{key}`."),
            query(
                "kenc",
                ParamType::Choice(KEY_ENCODINGS),
                "Encoding of the key, if not percent-encoded UTF-8.",
            ),
            query("cursor", ParamType::Text, "`next_cursor` of the previous page."),
            ENC,
        ],
        replies: &[Reply {
            status: 200,
            about: "Lock and commit records.",
            content: Content::Json(schema::<HistoryOut>),
        }],
        errors: &[
            Code::KeyNotFound,
            Code::NotUtf8,
            Code::BadEncoding,
            Code::BadCursor,
            Code::TooLarge,
        ],
        curl: "curl localhost:20180/v1/kv/history/user/42",
        data: true,
        route: || web::to(history),
        ..READ
    },
];

async fn delete_range(call: Call, body: Body) -> HandlerResult {
    let (range, dry_run) = range_to_delete(&call, Space::Txn, body).await?;
    if dry_run {
        return ok(&KvRangeDeleted { rows: count(&call, range).await?, failed: Vec::new() });
    }
    let outcome = call.service().txn_delete_range(range, &call.options()).await;
    batch_reply(outcome, |rows, failed| json(status(&failed), &KvRangeDeleted { rows, failed }))
}

/// Counts the rows in `range` in a single snapshot.
async fn count(call: &Call, mut range: KeyRange) -> Result<u64, Problem> {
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

async fn history(request: HttpRequest, call: Call) -> HandlerResult {
    let (key, enc) = (key_in_path(&request, &call, PATH_PREFIX)?, call.enc()?);
    let (stored, cluster) = (Space::Txn.key(&key), call.state.parts.cluster);
    let range = KeyRange::new(stored.clone(), successor(&stored));
    let question = ListingParams { range, flags: flags::HISTORY };
    let newest = match call.query.get("cursor") {
        Some(text) => cursor::decode(cluster, &question, text)?.read_ts,
        None => Timestamp::MAX,
    };
    let history = call.service().txn_history(stored, newest, &call.options()).await?;
    let history = history.ok_or_else(|| not_found(&key))?;
    let next = older(&history).map(|read_ts| Place { rest: question.range.clone(), read_ts });
    let next = next.map(|place| cursor::encode(cluster, &question, &place));
    let shown = (enc, call.service().cluster_time());
    let show = move |history: MvccHistory| HistoryOut::new(&history, next, shown);
    json_rows(&call, HttpResponse::Ok(), history, show).await
}

/// Returns the timestamp at which the next page starts, if the history was truncated.
fn older(history: &MvccHistory) -> Option<Timestamp> {
    let last = history.versions.last().filter(|_| history.is_cut)?;
    last.commit_ts.get().checked_sub(1).map(Timestamp)
}
