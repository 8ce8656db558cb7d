//! Reads a key in either space.
use crate::gate::call::Call;
use crate::json::reply::{Decimal, RowOut};
use crate::json::txn::row::{KvRow, RowStyle};
use crate::json::txn::when::WallTime;
use crate::routes::{HandlerResult, READ_TS, accepts, decimal, json_rows, served_by};
use crate::services::precondition::Precondition;
use crate::services::rows::{key_in_path, not_found};
use crate::services::space::{Row, Space};
use crate::services::txn::moment;
use actix_web::http::header;
use actix_web::{HttpRequest, HttpResponse};

pub(super) async fn get(request: HttpRequest, space: Space, call: Call) -> HandlerResult {
    let (key, enc) = (key_in_path(&request, &call)?, call.enc()?);
    let is_bare = call.query.switch("raw")? || accepts(&request, "application/octet-stream");
    let precondition = Precondition::of_read(space, &request)?;
    let options = call.options();
    let at = moment::optional(&call, "at", call.query.get("at"), &options).await?;
    let read = async |at, options| space.get(&call, &key, at, &options).await;
    let ((row, by), at) = call.read_at(at, read).await?;
    let (row, at) = (row.ok_or_else(|| not_found(&key))?, at.filter(|_| space == Space::Txn));
    let etag = space.etag(&row);
    let is_modified = precondition.is_none_or(|precondition| precondition.holds_for(etag));
    let mut reply = if is_modified { HttpResponse::Ok() } else { HttpResponse::NotModified() };
    reply.insert_header((header::ETAG, space.etag_header(etag)));
    // The etag does not cover the time to live, so a browser's cached copy would show an old one.
    reply.insert_header((header::CACHE_CONTROL, "no-store"));
    served_by(&mut reply, by);
    if let Some(at) = at {
        reply.insert_header((READ_TS.clone(), decimal(at)));
    }
    if !is_modified {
        return Ok(reply.finish());
    }
    if is_bare {
        reply.insert_header((header::CONTENT_TYPE, "application/octet-stream"));
        reply.insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"));
        return Ok(reply.body(row.value));
    }
    let style = RowStyle { enc, keys_only: false, now: space.now(&call) };
    match space {
        Space::Raw => json_rows(&call, reply, row, move |row| RowOut::new(row.raw(), style)).await,
        Space::Txn => {
            let (read_ts, committed_at) = (
                at.map(|at| Decimal(at.get())),
                Some(WallTime::from(row.version).dated(call.shift())),
            );
            let show =
                move |row: Row| KvRow { read_ts, committed_at, ..KvRow::new(row.txn(), style) };
            json_rows(&call, reply, row, show).await
        }
    }
}
