//! `/v1/kv/history/{key}`: the versions and lock of a key. Raw keys have neither.
use super::pages::CURSOR;
use super::params::{ENC, KENC};
use super::{HandlerResult, json_rows};
use crate::gate::call::Call;
use crate::json::txn::locks::HistoryOut;
use crate::operation::{Audience, Operation, ParamType, READ, Reply, path};
use crate::services::rows::{key_in_path, not_found};
use crate::services::space::Space;
use actix_web::{HttpRequest, HttpResponse, web};
use troupe_json::cursor::{self, ListingParams, Place, flags};
use troupe_types::key::successor;
use troupe_types::txn::MvccHistory;
use troupe_types::{Code, KeyRange, Timestamp};

pub const OPERATIONS: &[Operation] = &[Operation {
    path: "/v1/kv/history/{key:.*}",
    name: "kv_history",
    tag: "kv",
    summary: "Get a key's history",
    about: "Returns everything stored for the key: its lock, and the commit records that have not been \
            garbage-collected, newest first.",
    params: &[
        path("key", ParamType::Text, "The key, as in `/v1/kv/keys/{key}`."),
        KENC,
        CURSOR,
        ENC,
    ],
    replies: &[Reply::json::<HistoryOut>(200, "Lock and commit records.")],
    errors: &[Code::KeyNotFound, Code::NotUtf8, Code::BadEncoding, Code::BadCursor, Code::TooLarge],
    curl: "curl localhost:20180/v1/kv/history/user/42",
    data: true,
    audience: Audience::Users,
    route: || web::to(history),
    ..READ
}];

async fn history(request: HttpRequest, call: Call) -> HandlerResult {
    let (key, enc) = (key_in_path(&request, &call)?, call.enc()?);
    let (stored, cluster) = (Space::Txn.key(&call, &key), call.state.parts.cluster);
    let range = KeyRange::new(stored.clone(), successor(&stored));
    let listing = ListingParams { range, flags: flags::HISTORY };
    let newest = match call.query.get("cursor") {
        Some(text) => cursor::decode(cluster, &listing, text)?.read_ts,
        None => Timestamp::MAX,
    };
    let history = call.service().txn_history(stored, newest, &call.options()).await?;
    let history = history.ok_or_else(|| not_found(&key))?;
    let next = older(&history).map(|read_ts| Place { rest: listing.range.clone(), read_ts });
    let next = next.map(|place| cursor::encode(cluster, &listing, &place));
    let shown = (enc, call.service().cluster_time());
    let shift = call.shift();
    let show = move |history: MvccHistory| HistoryOut::new(&history, next, shown).dated(shift);
    json_rows(&call, HttpResponse::Ok(), history, show).await
}

/// Returns the timestamp at which the next page starts, if the history was truncated.
fn older(history: &MvccHistory) -> Option<Timestamp> {
    let last = history.versions.last().filter(|_| history.is_cut)?;
    last.commit_ts.get().checked_sub(1).map(Timestamp)
}
