//! `/v1/query`: filters, sorts and aggregates documents on the Stores that hold them.
mod paging;
mod slow;

use self::paging::Paging;
use self::slow::QueryText;
use super::live::FIRST_NODE;
use super::params::MAX_STALENESS;
use super::{HandlerResult, READ_TS, accepts, decimal, json_rows};
use crate::error::{Effect, Problem};
use crate::gate::answer;
use crate::gate::body::Body;
use crate::gate::call::Call;
use crate::json::lines::QueryLine;
use crate::json::query::{
    QueryBody, QueryEnd, QueryHead, QueryNotice, QueryProgress, QueryRange, QueryResult, ResultRow,
    SlowQueriesOut,
};
use crate::json::reply::Decimal;
use crate::json::txn::when::When;
use crate::operation::{Audience, BodyKind, Content, Operation, READ, Reply, Verb, schema};
use crate::services::export::{error_line, ndjson};
use crate::services::range::{Bounds, BoundsIn};
use crate::services::scan::check_moment;
use crate::services::space::Space;
use crate::services::txn::moment;
use actix_web::{HttpRequest, HttpResponse, web};
use bytes::Bytes;
use futures::lock::Mutex;
use futures::{StreamExt, stream};
use std::time::Duration;
use troupe_actors::client::kv_service::{CallOptions, Query, ScanCost, ServiceError};
use troupe_coprocessor::{Plan, Row, row_bytes};
use troupe_json::ndjson::{NDJSON, line};
use troupe_types::{Code, KeyRange, Timestamp};

/// A stream reports progress after a round that ends this long after its last line. Only a write reveals that its client has gone.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

pub const OPERATIONS: &[Operation] = &[QUERY, SLOW];

const QUERY: Operation = Operation {
    verb: Verb::Post,
    path: "/v1/query",
    name: "query",
    tag: "kv",
    summary: "Filter, sort and aggregate documents",
    about: "Each Region runs the query on its own rows, and only results travel. All Regions read the same \
            snapshot, `read_ts`. A missing field or a value of the wrong type is null, as in SQL. Numbers are \
            exact. With `Accept: application/x-ndjson`, the result is a stream: a line with \
            `columns`, one array per row, and `{\"done\":true,\"rows\":…}`, or `{\"error\":{…}}` if the query \
            failed. While no rows are found, a line with `rows_scanned` is sent every second. With `page_size`, \
            pass `next_cursor` back as `cursor` until a page has none. `notices` reports values that are not \
            JSON, fields that no document has, and comparisons between different types.",
    params: &[MAX_STALENESS],
    body: BodyKind::Json,
    takes: Content::Json(schema::<QueryBody>),
    replies: &[Reply {
        status: 200,
        about: "The result, or a stream of lines if the request accepts `application/x-ndjson`.",
        content: Content::OneOf(&[
            Content::Json(schema::<QueryResult>),
            Content::Lines(schema::<QueryLine>),
        ]),
    }],
    errors: &[
        Code::BadJson,
        Code::BadRange,
        Code::BadCursor,
        Code::BadEncoding,
        Code::TooLarge,
        Code::PlanInvalid,
        Code::PlanTooCostly,
        Code::QueryFailed,
        Code::LockWaitTimeout,
        Code::SnapshotGone,
        Code::PdUnavailable,
    ],
    curl: "curl localhost:20180/v1/query -d '{\"from\":{\"prefix\":\"order/\"},\"group_by\":\"json.day\",\
           \"agg\":[{\"count\":{}},{\"sum\":\"json.total\"}]}'",
    data: true,
    audience: Audience::Users,
    route: || web::to(query),
    ..READ
};

const SLOW: Operation = Operation {
    path: "/v1/query/slow",
    name: "query_slow",
    tag: "node",
    summary: "List slow queries with their text",
    about: "Lists the last 50 queries that took longer than `http.slow-request` or got a status of 500 or above. \
            A stream is timed until its first line. The text can contain keys and values, so you see it only if \
            you may read the whole range of the query.",
    params: &[FIRST_NODE],
    replies: &[Reply::json::<SlowQueriesOut>(200, "The queries.")],
    curl: "curl localhost:20180/v1/query/slow",
    audience: Audience::Monitors,
    route: || web::to(slow::list),
    ..READ
};

struct Request {
    range: KeyRange,
    plan: Plan,
    paging: Option<Paging>,
    at: Option<Timestamp>,
    explain: bool,
}

impl Request {
    async fn prepare(
        &self,
        call: &Call,
        at: Option<Timestamp>,
        options: &CallOptions,
    ) -> Result<Query, ServiceError> {
        let limits = &call.state.parts.config.limits;
        let max_cost = ScanCost { rows: limits.query_rows, bytes: limits.query_bytes.bytes() };
        let (range, page) = (self.range.clone(), self.paging.as_ref().map(|it| it.page.clone()));
        call.service().query_page(range, self.plan.clone(), page, max_cost, at, options).await
    }

    fn next_cursor(&self, query: &Query) -> Option<String> {
        self.paging.as_ref()?.next_cursor(query)
    }
}

fn notices(query: &Query) -> Vec<QueryNotice> {
    query.notices().into_iter().map(QueryNotice::from).collect()
}

async fn query(http: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let text = QueryText::of(&body.0);
    let mut body: QueryBody = call.json(body).await?;
    let plan = body.take_plan()?;
    let QueryRange { prefix, start, end } = body.from;
    let range = Bounds::from_body(BoundsIn { prefix, start, end })?.stored(&call, Space::Txn)?;
    let paging = Paging::read(&call, body.page_size, body.cursor.as_deref(), &range, &plan)?;
    // An age such as `-5s` would name another snapshot on each page.
    let at = match paging.as_ref().and_then(|it| it.read_ts) {
        Some(read_ts) => {
            let at = body.at.as_deref().map(|text| When::parse("at", text)).transpose()?;
            check_moment(&call, read_ts, at)?;
            Some(read_ts)
        }
        None => moment::optional(&call, "at", body.at.as_deref(), &call.options()).await?,
    };
    let request = Request { range: range.clone(), plan, paging, at, explain: body.explain };
    let (state, context) = (call.state.clone(), call.context.clone());
    let result = if accepts(&http, NDJSON) {
        respond_with_stream(call, request).await
    } else {
        respond(&call, request).await
    };
    text.keep_if_slow(&state, &context, range, &result);
    result
}

async fn respond(call: &Call, request: Request) -> HandlerResult {
    let (service, max_bytes) = (call.service(), call.state.parts.config.limits.read_bytes.bytes());
    let run = async |at, options: CallOptions| {
        let mut query = request.prepare(call, at, &options).await?;
        let (mut rows, mut bytes) = (Vec::new(), 0);
        let is_paged = request.paging.is_some();
        // A page of large rows ends early instead of failing.
        while !(query.is_done() || (is_paged && bytes > max_bytes / 2)) {
            let more = service.query_rows(&mut query, &options).await?;
            bytes += more.iter().map(row_bytes).sum::<u64>();
            rows.extend(more);
            if bytes > max_bytes && !is_paged {
                return Ok(Err(too_large(max_bytes)));
            } else if options.memory.grow(bytes).is_err() {
                return Ok(Err(call.state.admission.refuse_bytes()));
            }
        }
        Ok(Ok((query, rows)))
    };
    let (query, rows) = call.read_at(request.at, run).await?.0?;
    let (columns, read_ts, explain) =
        (request.plan.columns(), query.read_ts(), request.explain.then(|| query.stats().into()));
    let (notices, next_cursor) = (notices(&query), request.next_cursor(&query));
    let mut reply = HttpResponse::Ok();
    reply.insert_header((READ_TS.clone(), decimal(read_ts)));
    let show = move |rows: Vec<Row>| {
        let rows = rows.into_iter().map(ResultRow).collect();
        QueryResult {
            columns,
            rows,
            read_ts: Decimal(read_ts.get()),
            notices,
            next_cursor,
            explain,
        }
    };
    json_rows(call, reply, rows, show).await
}

fn too_large(limit: u64) -> Problem {
    let detail = format!(
        "the result has more than {limit} bytes (limits.read-bytes); set `limit` or `page_size`, or \
         stream it with `Accept: {NDJSON}`"
    );
    Problem::new(Code::TooLarge, detail).with("what", "result_bytes").with("limit", limit)
}

/// An error before the first line gets its own status. Later ones are reported in the last line.
async fn respond_with_stream(call: Call, request: Request) -> HandlerResult {
    let begin = async |at, options: CallOptions| {
        let mut query = request.prepare(&call, at, &options).await?;
        let env = &call.state.parts.env;
        let (mut rows, until) = (Vec::new(), env.now().after(PROGRESS_INTERVAL));
        while rows.is_empty() && !query.is_done() && env.now() < until {
            let options = CallOptions { deadline: call.deadline(), ..options.clone() };
            rows = call.service().query_rows(&mut query, &options).await?;
        }
        Ok((query, rows))
    };
    let ((query, rows), _) = call.read_at(request.at, begin).await?;
    let mut head = Vec::new();
    line(
        &mut head,
        &QueryHead { columns: request.plan.columns(), read_ts: Decimal(query.read_ts().get()) },
    )?;
    let mut results =
        ResultStream { call, query: Mutex::new(query), request, rows: 0, is_done: false };
    let first = results.render(head, rows).await?;
    let rest = stream::unfold(results, async |mut results| {
        if results.is_done {
            return None;
        }
        let lines = results.next_lines().await.unwrap_or_else(|problem| {
            results.is_done = true;
            error_line(&problem, results.call.context.id, Effect::ReadOnly)
        });
        Some((Ok(lines), results))
    });
    Ok(ndjson(stream::iter([Ok(first)]).chain(rest)))
}

struct ResultStream {
    call: Call,
    /// A stale read retries through a shared reference.
    query: Mutex<Query>,
    request: Request,
    rows: u64,
    is_done: bool,
}

impl ResultStream {
    /// Returns at least one line. Each step of the query has the request's timeout to itself.
    async fn next_lines(&mut self) -> Result<Bytes, Problem> {
        let env = self.call.state.parts.env.clone();
        let until = env.now().after(PROGRESS_INTERVAL);
        while env.now() < until {
            self.call.pace().await?;
            let at = self.query.get_mut().read_ts();
            let step = async |_, options| {
                self.call.service().query_rows(&mut *self.query.lock().await, &options).await
            };
            let (rows, _) = self.call.read_at(Some(at), step).await?;
            if !rows.is_empty() || self.query.get_mut().is_done() {
                return self.render(Vec::new(), rows).await;
            }
        }
        let mut progress = Vec::new();
        line(&mut progress, &QueryProgress { rows_scanned: self.query.get_mut().scanned_rows() })?;
        Ok(progress.into())
    }

    /// Appends `rows` to `lines`, and the closing line if they are the last.
    async fn render(&mut self, mut lines: Vec<u8>, rows: Vec<Row>) -> Result<Bytes, Problem> {
        self.rows += rows.len() as u64;
        let append = move |rows: Vec<Row>| {
            rows.into_iter().try_for_each(|row| line(&mut lines, &ResultRow(row)))?;
            Ok(lines)
        };
        let mut lines = answer::make(&self.call, rows, append).await?;
        let query = self.query.get_mut();
        self.is_done = query.is_done();
        if self.is_done {
            let end = QueryEnd {
                done: true,
                rows: self.rows,
                notices: notices(query),
                next_cursor: self.request.next_cursor(query),
                explain: self.request.explain.then(|| query.stats().into()),
            };
            line(&mut lines, &end)?;
        }
        // Copy to drop spare capacity, which would go unaccounted for while a slow client reads.
        Ok(Bytes::copy_from_slice(&lines))
    }
}
