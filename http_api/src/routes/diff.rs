//! `/v1/diff`: compares a range at two times.
use super::HandlerResult;
use super::params::{ENC, END, KEYS_ONLY, PREFIX, QUERY_KENC, SPACE, START};
use super::watch::selected_keys;
use crate::error::{Effect, Problem};
use crate::gate::answer;
use crate::gate::call::Call;
use crate::json::changes::EventStyle;
use crate::json::lines::DiffLine;
use crate::operation::{Audience, Content, Operation, ParamType, READ, Reply, query, schema};
use crate::services::export::{error_line, ndjson};
use crate::services::txn::moment;
use actix_web::web;
use bytes::Bytes;
use futures::{StreamExt, stream};
use serde_json::json;
use troupe_json::ndjson::line;
use troupe_types::changes::Change;
use troupe_types::command::SMALL_READ;
use troupe_types::{Code, KeyRange, Timestamp};

/// After this many empty pages, the stream gets an empty line, which shows whether the client has left.
const MAX_EMPTY_PAGES: usize = 64;

pub const OPERATIONS: &[Operation] = &[Operation {
    path: "/v1/diff",
    name: "diff",
    tag: "changes",
    summary: "Compare a range at two times",
    about: "Streams the keys that were written between two times and whose value or expiry differs, in key order. \
            Each line has a `type` (`added`, `removed` or `changed`), the `key`, and the `old` and new `value`. \
            The last line is `{\"done\":true,\"from\":…,\"to\":…}`, or `{\"error\":{…}}` if the request failed.",
    params: &[
        PREFIX,
        START,
        END,
        QUERY_KENC,
        SPACE,
        query(
            "from",
            ParamType::Time,
            "The earlier time: a version, an RFC 3339 time, or an age such as `-5m`. Required.",
        ),
        query("to", ParamType::Time, "The later time. Default: now."),
        KEYS_ONLY,
        ENC,
    ],
    replies: &[Reply {
        status: 200,
        about: "One line for each key that differs.",
        content: Content::Lines(schema::<DiffLine>),
    }],
    errors: &[
        Code::BadRange,
        Code::BadEncoding,
        Code::TooLarge,
        Code::NotUtf8,
        Code::SnapshotGone,
        Code::NotSupported,
        Code::LockWaitTimeout,
        Code::PdUnavailable,
    ],
    curl: "curl 'localhost:20180/v1/diff?prefix=user/&from=-5m'",
    data: true,
    audience: Audience::Users,
    route: || web::to(diff),
    ..READ
}];

async fn times(call: &Call) -> Result<(Timestamp, Timestamp), Problem> {
    let options = call.options();
    let from = moment::optional(call, "from", call.query.get("from"), &options).await?;
    let from =
        from.ok_or_else(|| Problem::bad_parameter("from", "`from` is required, e.g. `from=-5m`"))?;
    let to = moment::optional(call, "to", call.query.get("to"), &options).await?;
    let now = call.service().timestamp(&options).await?;
    let to = Some(to.unwrap_or(now)).filter(|to| (from..=now).contains(to));
    Ok((
        from,
        to.ok_or_else(|| {
            Problem::bad_parameter(
                "to",
                "`from` must not be after `to`, and neither may be in the future",
            )
        })?,
    ))
}

async fn diff(call: Call) -> HandlerResult {
    let style = EventStyle {
        enc: call.enc()?,
        keys_only: call.query.switch("keys_only")?,
        ..EventStyle::default()
    };
    let mut diff =
        Diff { rest: Some(selected_keys(&call)?), times: times(&call).await?, style, call };
    let first = diff.next_lines().await?;
    let rest = stream::unfold(diff, async |mut diff| {
        diff.rest.as_ref()?;
        let lines = diff.next_lines().await.unwrap_or_else(|problem| {
            diff.rest = None;
            error_line(&problem, diff.call.context.id, Effect::ReadOnly)
        });
        Some((lines, diff))
    });
    Ok(ndjson(stream::iter([first]).chain(rest).map(Ok)))
}

struct Diff {
    call: Call,
    times: (Timestamp, Timestamp),
    style: EventStyle,
    rest: Option<KeyRange>,
}

impl Diff {
    async fn next_lines(&mut self) -> Result<Bytes, Problem> {
        self.call.pace().await?;
        answer::wait_for_memory(&self.call, SMALL_READ).await?;
        let (mut changes, style) = (Vec::new(), self.style);
        for _ in 0..MAX_EMPTY_PAGES {
            let Some(range) = self.rest.as_ref().filter(|_| changes.is_empty()) else { break };
            let page = self.call.service().diff(range, self.times, &self.call.options()).await?;
            (changes, self.rest) = (page.changes, page.rest);
        }
        let render = move |changes: Vec<Change>| {
            let mut lines = Vec::new();
            changes
                .iter()
                .try_for_each(|it| line(&mut lines, &style.difference(it)))
                .map(|()| lines)
        };
        let mut lines = answer::make(&self.call, changes, render).await?;
        if self.rest.is_none() {
            line(
                &mut lines,
                &json!({ "done": true, "from": self.times.0.to_string(), "to": self.times.1.to_string() }),
            )?;
        }
        lines.extend(lines.is_empty().then_some(b'\n'));
        Ok(lines.into_boxed_slice().into())
    }
}
