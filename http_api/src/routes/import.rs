//! `/v1/{kv,raw}/import`: streams rows in and progress lines out.
use super::HandlerResult;
use super::params::QUERY_KENC;
use crate::error::Effect;
use crate::error::Problem;
use crate::gate::audit;
use crate::gate::body::BodyStream;
use crate::gate::call::Call;
use crate::json::lines::ImportLine;
use crate::json::reply::{Hex64, ImportEnd, ImportProgress, to_json};
use crate::json::request::ImportRow;
use crate::operation::{
    Audience, BodyKind, Content, Operation, Param, ParamType, READ, Reply, Verb, query, schema,
};
use crate::services::export::{error_line, ndjson};
use crate::services::import::{Finished, Import, Stopped, Summary};
use crate::services::space::Space;
use actix_web::HttpRequest;
use actix_web::web;
use bytes::Bytes;
use futures::stream;
use std::time::Duration;
use tokio::sync::mpsc;
use troupe_files::Format;
use troupe_types::Code;
use troupe_types::command::RawChecksum;
use utoipa::openapi::RefOr;
use utoipa::openapi::schema::{AnyOfBuilder, ObjectBuilder, Schema, SchemaType};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

const VERIFY: Param = query(
    "verify",
    ParamType::Switch,
    "Fail unless the body ends with the closing line of an export.",
);

const PARAMS: &[Param] = &[
    query(
        "key",
        ParamType::Text,
        "Import documents, with this field or column as their key. Several, separated by commas, are joined with `/`. `@row` is the document's number.",
    ),
    query("prefix", ParamType::Text, "Put this before every key."),
    QUERY_KENC,
    query(
        "dry_run",
        ParamType::Switch,
        "Check the whole body and return its first rows, but write nothing.",
    ),
    query(
        "duplicates",
        ParamType::Choice(&["error", "last"]),
        "Whether two documents with one key are an error, or the last is kept. Default: error.",
    ),
    query(
        "encoding",
        ParamType::Text,
        "Encoding of a body without a byte order mark, e.g. `windows-1252`. Default: UTF-8 or UTF-16.",
    ),
    query(
        "delimiter",
        ParamType::Text,
        "CSV: the character between cells, or `tab`. Default: detected.",
    ),
    query(
        "decimal",
        ParamType::Choice(&["point", "comma"]),
        "CSV: the decimal mark. Default: detected.",
    ),
    query("text", ParamType::Text, "CSV: the columns that are always text, separated by commas."),
    query(
        "columns",
        ParamType::Text,
        "CSV without a header: the names of the columns, separated by commas.",
    ),
    query(
        "array",
        ParamType::Text,
        "JSON: the field whose array holds the documents, e.g. `data` or `result.items`.",
    ),
    VERIFY,
    query(
        "resume",
        ParamType::Text,
        "Continue an interrupted import, with the token from its error's `context` or its last progress line. Send the whole file again, with the same parameters.",
    ),
];

const IMPORT: Operation = Operation {
    verb: Verb::Post,
    summary: "Import rows or documents",
    params: PARAMS,
    body: BodyKind::Lines,
    takes: Content::OneOf(&[Content::Lines(line_schema), Content::Bytes]),
    replies: &[Reply {
        status: 200,
        about: "Progress lines, followed by the result.",
        content: Content::Lines(schema::<ImportLine>),
    }],
    writes: true,
    data: true,
    audience: Audience::Users,
    route: || web::to(import),
    ..READ
};

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/kv/import",
        name: "kv_import",
        tag: "kv",
        about: "Works like the raw import, and accepts exports from either space. An import is not \
                atomic. A row that a later line replaces may get no version of its own.",
        errors: &[Code::BadJson, Code::BadEncoding, Code::TooLarge, Code::PdUnavailable],
        curl: "curl -T rows.ndjson -X POST localhost:20180/v1/kv/import",
        ..IMPORT
    },
    Operation {
        path: "/v1/raw/import",
        name: "raw_import",
        tag: "raw",
        about: "The body has one row per line, as written by an export (`GET /v1/raw/scan` with `Accept: \
                application/x-ndjson`), and may be of any length. The response has a progress line about every \
                second; the last line is `{\"done\":true,…}` with the checksum of the imported rows, or \
                `{\"error\":{…},\"rows\":…,\"line\":…,\"exact\":…}`. An import is not atomic: rows before a bad line are \
                written, and `rows` counts them. Unsorted rows are sorted on the node's disk first. If a key appears more than once, its last unexpired row wins. Expired rows \
                are skipped and counted as `expired`. The rows are checked against the closing line of an export; \
                if there is no such line, `verified` is false, and the import fails if `verify` is set. \
                The body may instead be an array of rows, or the output of `etcdctl get -w json` or `consul kv \
                export`. With `key`, it is CSV, TSV, or JSON documents on lines or in an array; `array` names an array within an object. Its content decides \
                the format, gzip and the encoding; `Content-Type` is ignored. Errors name parameters as the \
                command line does: `--key` stands for `key`.",
        errors: &[Code::BadJson, Code::BadEncoding, Code::TooLarge],
        curl: "curl -T rows.ndjson -X POST localhost:20180/v1/raw/import",
        ..IMPORT
    },
];

/// A schema cannot depend on a parameter, and with `key=@row` every JSON value is a document.
fn line_schema(all: &mut Vec<(String, RefOr<Schema>)>) -> RefOr<Schema> {
    let other = ObjectBuilder::new().schema_type(SchemaType::AnyValue).description(Some(
        "With `key`, any document. Without it, an array of rows, a dump of etcd or Consul, or the closing line of an export.",
    ));
    let forms = AnyOfBuilder::new().item(schema::<ImportRow>(all)).item(other);
    RefOr::T(Schema::AnyOf(forms.build()))
}

/// Fails if the first line does. Later errors are reported in the last line of the response.
async fn import(request: HttpRequest, space: Space, call: Call, body: BodyStream) -> HandlerResult {
    let (id, state, credential) =
        (call.context.id, call.state.clone(), call.context.credential.clone());
    // The gate does not see a refusal that comes after the response has begun.
    let on_error =
        move |problem: &Problem| audit::refusal(&state, &request, (id, &credential), problem);
    let import = Import::start(call, space, body.0).await?;
    // Run in a separate task: most clients do not read the response until they finish sending.
    let (lines, receiver) = mpsc::channel(4);
    actix_web::rt::spawn(run(import, lines, id, on_error));
    let lines = stream::unfold(receiver, |mut receiver| async move {
        receiver.recv().await.map(|line: Bytes| (Ok(line), receiver))
    });
    Ok(ndjson(lines))
}

/// Runs the import, reporting progress periodically.
async fn run(
    mut import: Import,
    lines: mpsc::Sender<Bytes>,
    request: u64,
    on_error: impl FnOnce(&Problem),
) {
    let (done, status) = (import.done.clone(), import.status());
    // Owns the import, so that its buffers are freed even if the client never reads the last line.
    let work = async move {
        let ended = import.run().await.inspect_err(|stopped| on_error(&stopped.problem));
        let done = import.done.get();
        last_line(done, ended, import.into_summary(), request)
    };
    tokio::pin!(work);
    let mut ticks = tokio::time::interval(PROGRESS_INTERVAL);
    ticks.tick().await;
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                let RawChecksum { rows, bytes, .. } = done.get();
                let status = status.borrow();
                let sorting = (status.sorting > 0).then_some(status.sorting);
                let progress = ImportProgress { rows, bytes, sorting, resume: status.token() };
                // If the client is not reading, drop the line rather than stall the import.
                let _ = lines.try_send(line(&progress));
            }
            () = lines.closed() => return,
            last = &mut work => {
                // This fails only if the client has disconnected.
                let _ = lines.send(last).await;
                return;
            }
        }
    }
}

fn last_line(
    done: RawChecksum,
    ended: Result<Finished, Stopped>,
    summary: Summary,
    request: u64,
) -> Bytes {
    match ended {
        Ok(Finished { expired, verified }) => {
            let Summary { format, notes, preview } = summary;
            let sum = preview.as_ref().map_or(done, |preview| preview.sum);
            line(&ImportEnd {
                done: true,
                rows: sum.rows,
                bytes: sum.bytes,
                checksum: Hex64(sum.xor),
                expired,
                verified,
                format: (format != Format::Rows).then(|| format.as_str().to_owned()),
                notes: (!notes.is_empty()).then_some(notes),
                preview: preview.map(|preview| preview.rows),
            })
        }
        Err(stopped) => broken(&stopped, request, done.rows),
    }
}

fn broken(stopped: &Stopped, request: u64, rows: u64) -> Bytes {
    let effect = if stopped.has_written { Effect::PartOfWrite } else { Effect::Write };
    let (mut text, line) = (error_line(&stopped.problem, request, effect).to_vec(), stopped.line);
    // Append the counters after the error: `{"error":{…}` + `,"rows":…,"line":…,"exact":…}`.
    text.truncate(text.len() - b"}\n".len());
    let counters = format!(r#","rows":{rows},"line":{line},"exact":{}}}"#, stopped.is_input);
    text.extend(counters.bytes().chain(*b"\n"));
    text.into()
}

fn line<T: serde::Serialize>(content: &T) -> Bytes {
    let mut text = to_json(content).unwrap_or_default();
    text.push(b'\n');
    text.into()
}
