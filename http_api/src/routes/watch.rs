//! `/v1/watch`: streams the changes of a key or range.
use super::params::{ENC, END, KEYS_ONLY, PREFIX, QUERY_KENC, SPACE, START};
use super::{HandlerResult, accepts};
use crate::error::{Effect, Problem};
use crate::gate::answer;
use crate::gate::call::{Call, header_text, read_duration};
use crate::json::changes::{EventStyle, KINDS, kind_name, position_after};
use crate::json::lines::WatchLine;
use crate::json::strict::not_one_of;
use crate::operation::{
    Audience, Content, Operation, ParamType, READ, Reply, header, query, schema,
};
use crate::services::export::error_line;
use crate::services::range::Bounds;
use crate::services::space::Space;
use crate::services::txn::moment;
use actix_web::http::Version;
use actix_web::{HttpRequest, HttpResponse, web};
use bytes::Bytes;
use futures::{StreamExt, stream};
use std::convert::Infallible;
use std::time::Duration;
use troupe_actors::client::kv_service::{Watch, WatchEvents, WatchOptions};
use troupe_actors::client::memory::SMALL;
use troupe_json::ndjson::NDJSON;
use troupe_types::changes::ChangeId;
use troupe_types::{Code, Footprint, KeyRange, Moment, Timestamp};

const SSE: &str = "text/event-stream";
/// An idle watch costs only these marks. They also reveal a dead connection to both sides.
const MAX_PROGRESS: Duration = Duration::from_secs(10);
const MIN_PROGRESS: Duration = Duration::from_millis(100);

pub const OPERATIONS: &[Operation] = &[Operation {
    path: "/v1/watch",
    name: "watch",
    tag: "changes",
    summary: "Watch a key or range",
    about: "Streams every change once, ordered by commit timestamp and then by key. A `resolved` event says that \
            all changes up to its `ts` have been sent. To resume on any node, pass the last `id` as `from`. \
            If the watch fails, the last event is `{\"error\":{…}}`.",
    params: &[
        query("key", ParamType::Text, "Only this key."),
        PREFIX,
        START,
        END,
        QUERY_KENC,
        SPACE,
        query(
            "from",
            ParamType::Text,
            "Start after this event id, version, RFC 3339 time, or age such as `-5s`. Default: now.",
        ),
        header(
            "Last-Event-ID",
            "Overrides `from` and `initial`. Browsers send it when they reconnect.",
        ),
        query("until", ParamType::Time, "End after the changes up to this time. Default: never."),
        query(
            "initial",
            ParamType::Switch,
            "Begin with the rows that exist at `from`. The first `resolved` event follows them.",
        ),
        query("old", ParamType::Switch, "Include previous values."),
        query(
            "types",
            ParamType::Text,
            "Only these changes, separated by commas: `put`, `delete` or `expire`.",
        ),
        query(
            "progress",
            ParamType::Duration,
            "How often an idle watch gets a `resolved` event, from 100ms to 10s. Default: 10s.",
        ),
        KEYS_ONLY,
        ENC,
    ],
    replies: &[Reply {
        status: 200,
        about: "One event per line, or server-sent events if the request accepts `text/event-stream`.",
        content: Content::OneOf(&[Content::Lines(schema::<WatchLine>), Content::Text(SSE)]),
    }],
    errors: &[
        Code::BadRange,
        Code::BadEncoding,
        Code::TooLarge,
        Code::NotUtf8,
        Code::SnapshotGone,
        Code::NotSupported,
        Code::PdUnavailable,
    ],
    curl: "curl -N 'localhost:20180/v1/watch?prefix=user/&from=-1m'",
    data: true,
    audience: Audience::Users,
    route: || web::to(open),
    ..READ
}];

/// Returns the keys that the query parameters select.
pub(super) fn selected_keys(call: &Call) -> Result<KeyRange, Problem> {
    let space = call.query.choice("space", Space::NAMES, Space::from_name)?.unwrap_or(Space::Txn);
    match (call.query_key("key")?, Bounds::from_query(call)?) {
        (None, bounds) => bounds.stored(call, space),
        (Some(key), Bounds { prefix: None, start: None, end: None }) => {
            call.check_key(&key).map(|()| KeyRange::single(&space.key(call, &key)))
        }
        (Some(_), _) => Err(Problem::new(
            Code::BadRange,
            "specify either `key`, or `prefix`, or `start` and `end`",
        )),
    }
}

async fn options(request: &HttpRequest, call: &Call) -> Result<WatchOptions, Problem> {
    let (range, resumed) = (selected_keys(call)?, header_text(request.headers(), "last-event-id")?);
    let (text, with_rows) =
        (resumed.or(call.query.get("from")), call.query.switch("initial")? && resumed.is_none());
    let from = match text.and_then(position_after) {
        Some(_) if with_rows => {
            return Err(Problem::bad_parameter(
                "initial",
                "omit `initial` to resume after an event",
            ));
        }
        Some(position) => Some(position),
        None => moment::optional(call, "from", text, &call.options()).await?.map(ChangeId::after),
    };
    Ok(WatchOptions { range, from, with_old: call.query.switch("old")?, with_rows })
}

fn kinds(call: &Call) -> Result<Vec<&'static str>, Problem> {
    let Some(text) = call.query.get("types") else { return Ok(KINDS.to_vec()) };
    match text.split(',').find(|name| !KINDS.contains(name)) {
        Some(unknown) => Err(not_one_of("types", unknown, KINDS)),
        None => Ok(KINDS.iter().copied().filter(|kind| text.contains(kind)).collect()),
    }
}

fn progress(call: &Call) -> Result<Duration, Problem> {
    let default = if call.query.get("until").is_some() { MAX_PROGRESS / 10 } else { MAX_PROGRESS };
    let progress =
        call.query.get("progress").map_or(Ok(default), |text| read_duration("progress", text))?;
    let is_valid = (MIN_PROGRESS..=MAX_PROGRESS).contains(&progress);
    is_valid
        .then_some(progress)
        .ok_or_else(|| Problem::bad_parameter("progress", "`progress` must be from 100ms to 10s"))
}

async fn open(request: HttpRequest, call: Call) -> HandlerResult {
    let state = call.state.clone();
    let mut events = Events::start(&request, call).await?;
    let first = events.step().await?;
    if let Some(connection) = events.call.connection.upgrade() {
        state
            .connections
            .move_to_watches(&connection)
            .map_err(|max| state.admission.refuse("watches", max as u64))?;
    }
    events.call.context.memory.end_request();
    let mut response = HttpResponse::Ok();
    response
        .content_type(if events.style.is_sse { SSE } else { NDJSON })
        .insert_header(("Cache-Control", "no-store"));
    if request.version() != Version::HTTP_2 {
        // The connection has given up its slot for requests.
        response.force_close();
    }
    let rest = stream::unfold(events, async |mut events| Some((events.next().await?, events)));
    let all = stream::iter(Some(first).filter(|it| !it.is_empty())).chain(rest);
    Ok(response.streaming(all.map(Ok::<_, Infallible>)))
}

/// A watch in progress.
struct Events {
    call: Call,
    watch: Watch,
    style: EventStyle,
    kinds: Vec<&'static str>,
    until: Timestamp,
    progress: Duration,
    /// The position after the last event that the client has had.
    sent: ChangeId,
    sent_at: Moment,
    /// Whether the next mark is sent at once, instead of after `progress`.
    owes_mark: bool,
    has_ended: bool,
}

impl Events {
    async fn start(request: &HttpRequest, call: Call) -> Result<Self, Problem> {
        let (kinds, progress, options) =
            (kinds(&call)?, progress(&call)?, options(request, &call).await?);
        let style = EventStyle {
            enc: call.enc()?,
            keys_only: call.query.switch("keys_only")?,
            with_old: options.with_old,
            is_sse: accepts(request, SSE),
        };
        let until = moment::optional(&call, "until", call.query.get("until"), &call.options())
            .await?
            .unwrap_or(Timestamp::MAX);
        let sent = options.from.clone().unwrap_or_default();
        let watch = call.service().watch(options, &call.options()).await?;
        if until < watch.resolved() {
            return Err(Problem::bad_parameter(
                "until",
                "`until` must not be before `from`, which defaults to now",
            ));
        }
        let sent_at = call.state.parts.env.now();
        Ok(Self {
            call,
            watch,
            style,
            kinds,
            until,
            progress,
            sent,
            sent_at,
            owes_mark: true,
            has_ended: false,
        })
    }

    fn time_to_mark(&self) -> Duration {
        self.sent_at.after(self.progress).since(self.call.state.parts.env.now())
    }

    async fn next(&mut self) -> Option<Bytes> {
        while !self.has_ended {
            let wait = if self.owes_mark { MIN_PROGRESS } else { self.time_to_mark() };
            let mut stopping = self.call.state.stopping.subscribe();
            let stepped = tokio::select! {
                biased;
                _ = stopping.wait_for(|is_stopping| *is_stopping) => None,
                stepped = self.step_after(wait) => Some(stepped),
            };
            let stopped = || {
                Err(Problem::new(
                    Code::NotReady,
                    "the node is stopping; resume the watch on another node",
                ))
            };
            let text = stepped.unwrap_or_else(stopped).unwrap_or_else(|problem| {
                self.has_ended = true;
                let line = error_line(&problem, self.call.context.id, Effect::ReadOnly);
                if self.style.is_sse {
                    [b"event: error\ndata: ", &line[..], b"\n"].concat().into()
                } else {
                    line
                }
            });
            if !text.is_empty() {
                return Some(text);
            }
        }
        None
    }

    async fn step_after(&mut self, wait: Duration) -> Result<Bytes, Problem> {
        self.watch.ready(wait).await;
        self.step().await
    }

    /// Renders the events that are available. There may be none.
    async fn step(&mut self) -> Result<Bytes, Problem> {
        self.call.pace().await?;
        let style = self.style;
        let mut text = match self.watch.next(&self.call.options()).await? {
            WatchEvents::Rows(rows) => {
                answer::make(&self.call, rows, move |rows| style.rows(&rows)).await?
            }
            WatchEvents::Changes(mut changes, resolved) => {
                changes.retain(|it| it.id.ts <= self.until && self.kinds.contains(&kind_name(it)));
                for change in changes.iter_mut().filter(|_| style.keys_only) {
                    change
                        .new
                        .iter_mut()
                        .chain(&mut change.old)
                        .for_each(|it| it.value = Bytes::new());
                }
                if changes.footprint() > SMALL.max(self.call.context.memory.bytes()) {
                    // Many watches may have to render the same large value.
                    answer::wait_for_memory(&self.call, changes.footprint()).await?;
                }
                let mark = self.mark(changes.last().map(|it| &it.id), resolved.min(self.until));
                let text =
                    answer::make(&self.call, changes, move |changes| style.changes(&changes, mark))
                        .await?;
                self.has_ended = resolved >= self.until;
                text
            }
        };
        if text.is_empty() && self.time_to_mark().is_zero() {
            text.push(b'\n');
        }
        match text.is_empty() {
            true => self.call.context.memory.hold(0),
            false => self.sent_at = self.call.state.parts.env.now(),
        }
        Ok(text.into_boxed_slice().into())
    }

    /// Returns the mark to send with the changes up to `last`, if one is due. A client that resumes from a
    /// mark must not get an event again.
    fn mark(&mut self, last: Option<&ChangeId>, resolved: Timestamp) -> Option<Timestamp> {
        let is_due = self.owes_mark
            || last.is_some()
            || resolved == self.until
            || self.time_to_mark().is_zero();
        let mark = Some(resolved).filter(|ts| is_due && ChangeId::after(*ts) >= self.sent);
        self.sent = mark
            .map(ChangeId::after)
            .max(last.map(ChangeId::successor))
            .unwrap_or(self.sent.clone());
        self.owes_mark = self.sent.splits_commit();
        mark
    }
}
