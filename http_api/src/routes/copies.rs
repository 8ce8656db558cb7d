//! `/v1/backups`, `/v1/restores`, `/v1/feeds` and `/v1/flashbacks`: the requests that start jobs.
use super::{HandlerResult, jobs, json_with, ok};
use crate::error::Problem;
use crate::gate::body::Body;
use crate::gate::call::{Call, read_duration};
use crate::json::jobs::{
    BackupBody, BackupOut, BackupsOut, FeedBody, FlashbackBody, InspectBody, JobOut, JobRange,
    ListBackupsBody, ListedBackup, RestoreBody, VerifyBackupBody,
};
use crate::json::strict::{in_range, not_one_of};
use crate::operation::{BodyKind, Content, MAX_KEYSPACE, Operation, READ, Reply, Verb, schema};
use crate::services::range::{Bounds, BoundsIn};
use crate::services::space::Space;
use crate::services::txn::moment;
use actix_web::http::header;
use actix_web::{HttpResponse, web};
use std::time::Duration;
use troupe_config::ByteSize;
use troupe_jobs::{Destination, NewJob, Remote, Rename, Secret, Takeover, Task};
use troupe_types::key::PREFIX_LEN;
use troupe_types::{Code, KeyRange, Timestamp};

const START: Operation = Operation {
    verb: Verb::Post,
    tag: "jobs",
    body: BodyKind::SmallJson,
    replies: &[Reply::json::<JobOut>(
        202,
        "The job, which has started. `Location` says where to follow it.",
    )],
    errors: &[
        Code::BadJson,
        Code::BadRange,
        Code::BadEncoding,
        Code::TooLarge,
        Code::JobConflict,
        Code::BackupInvalid,
        Code::LocationUnavailable,
        Code::SnapshotGone,
        Code::NotSupported,
        Code::PdUnavailable,
        Code::TxnOutcomeUnknown,
    ],
    writes: true,
    ..READ
};

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/backups",
        name: "backups_create",
        summary: "Start a backup",
        about: "Copies a snapshot to a folder or an object store, on all nodes that reach it. Without a range, it includes indexes, modules, users, rules and keyspaces. A continuous backup then adds all changes until it is finished.",
        takes: Content::Json(schema::<BackupBody>),
        curl: "curl localhost:20180/v1/backups -d '{\"name\":\"monday\",\"to\":\"monday\",\"continuous\":true}'",
        route: || web::to(backup),
        ..START
    },
    Operation {
        path: "/v1/backups/inspect",
        name: "backups_inspect",
        summary: "Describe a backup",
        about: "Returns the keys and times that a backup can restore. It checks that no file is missing, but reads only the first and last.",
        takes: Content::Json(schema::<InspectBody>),
        replies: &[Reply::json::<BackupOut>(200, "The backup.")],
        errors: &[Code::BadJson, Code::TooLarge, Code::BackupInvalid, Code::LocationUnavailable],
        curl: "curl localhost:20180/v1/backups/inspect -d '{\"from\":\"monday\"}'",
        writes: false,
        route: || web::to(inspect),
        ..START
    },
    Operation {
        path: "/v1/backups/list",
        name: "backups_list",
        summary: "List backups",
        about: "Finds the backups at or below a location, and reads the first and last files of each.",
        takes: Content::Json(schema::<ListBackupsBody>),
        replies: &[Reply::json::<BackupsOut>(200, "The backups.")],
        errors: &[Code::BadJson, Code::TooLarge, Code::LocationUnavailable],
        curl: "curl localhost:20180/v1/backups/list -d '{}'",
        writes: false,
        route: || web::to(list),
        ..START
    },
    Operation {
        path: "/v1/backups/verify",
        name: "backups_verify",
        summary: "Start to verify a backup",
        about: "Reads, decrypts and decodes the files as a restore would, but writes no keys. The job fails if a file is missing or damaged, and names it.",
        takes: Content::Json(schema::<VerifyBackupBody>),
        curl: "curl localhost:20180/v1/backups/verify -d '{\"from\":\"monday\"}'",
        route: || web::to(verify),
        ..START
    },
    Operation {
        path: "/v1/restores",
        name: "restores_create",
        summary: "Start a restore",
        about: "Writes the keys of a backup, as of any time that it covers, into an empty range. Without a range, it also adds the definitions that the cluster lacks. Do not use the range until the job is done.",
        takes: Content::Json(schema::<RestoreBody>),
        curl: "curl localhost:20180/v1/restores -d '{\"from\":\"monday\",\"range\":{\"prefix\":\"user/\"},\"new_prefix\":\"copy/\"}'",
        route: || web::to(restore),
        ..START
    },
    Operation {
        path: "/v1/flashbacks",
        name: "flashbacks_create",
        summary: "Start a flashback",
        about: "Gives the keys of a range the values that they had at an earlier time, by writing new versions. It is not atomic, so \
                stop the range's writers first. `GET /v1/diff` shows what it would undo.",
        takes: Content::Json(schema::<FlashbackBody>),
        curl: "curl localhost:20180/v1/flashbacks -d '{\"range\":{\"prefix\":\"user/\"},\"to\":\"-2m\"}'",
        route: || web::to(flashback),
        ..START
    },
    Operation {
        path: "/v1/feeds",
        name: "feeds_create",
        summary: "Start a change feed",
        about: "Sends all changes in commit order to files, an HTTP endpoint or another cluster. After a failure, it continues where it stopped.",
        takes: Content::Json(schema::<FeedBody>),
        curl: "curl localhost:20180/v1/feeds -d '{\"to\":\"orders\",\"range\":{\"prefix\":\"order/\"}}'",
        route: || web::to(feed),
        ..START
    },
    Operation {
        path: "/v1/feeds/apply",
        name: "feeds_apply",
        summary: "Receive a batch from another cluster",
        about: "Feeds with `to_cluster` call this. The body and the response are in Troupe's internal format.",
        body: BodyKind::Json,
        takes: Content::Bytes,
        replies: &[Reply {
            status: 200,
            about: "How far this cluster has applied the feed.",
            content: Content::Bytes,
        }],
        curl: "curl localhost:20180/v1/feeds/apply --data-binary @batch",
        route: || web::to(apply),
        ..START
    },
];

fn stored_range(
    call: &mut Call,
    JobRange { space, keyspace, prefix, start, end }: JobRange,
) -> Result<KeyRange, Problem> {
    let name = space.as_deref().unwrap_or("kv");
    let space = Space::from_name(name).ok_or_else(|| not_one_of("space", name, Space::NAMES))?;
    call.keyspace = in_range("keyspace", keyspace.or(Some(0)), 0, MAX_KEYSPACE)? as u32;
    Bounds::from_body(BoundsIn { prefix, start, end })?.stored(call, space)
}

fn secret(text: Option<String>) -> Result<Option<Secret>, Problem> {
    let invalid = || {
        Problem::bad_parameter(
            "key",
            "the key must have 64 hexadecimal digits; `openssl rand -hex 32` makes one",
        )
    };
    text.map(|text| hex::FromHex::from_hex(text.trim()).map_err(|_| invalid())).transpose()
}

fn rate(text: Option<String>) -> Result<Option<u64>, Problem> {
    let parse =
        |text: String| text.parse().ok().map(ByteSize::bytes).filter(|bytes| *bytes >= 1024);
    let invalid = || {
        Problem::bad_parameter("rate", "`rate` must be a size of at least 1KiB, such as `50MiB`")
    };
    text.map(|text| parse(text).ok_or_else(invalid)).transpose()
}

fn interval(text: Option<String>) -> Result<Option<Duration>, Problem> {
    let interval = text.map(|text| read_duration("interval", &text)).transpose()?;
    if interval
        .is_some_and(|it| !(Duration::from_millis(100)..=Duration::from_secs(3600)).contains(&it))
    {
        return Err(Problem::bad_parameter("interval", "`interval` must be from 100ms to 1h"));
    }
    Ok(interval)
}

async fn time(
    call: &Call,
    name: &'static str,
    text: Option<String>,
) -> Result<Option<Timestamp>, Problem> {
    moment::optional(call, name, text.as_deref(), &call.options()).await
}

fn takeover(call: &Call, is_data_only: bool, with_users: bool) -> Takeover {
    Takeover {
        is_data_only,
        is_definitions_only: false,
        with_users,
        author: call.context.credential.author(),
    }
}

async fn start(call: &Call, new: NewJob, takeover: Takeover) -> HandlerResult {
    let job = call.state.parts.jobs.create_with(new, takeover, &call.options()).await?;
    let job = jobs::describe(call, job);
    call.note_for_audit(&format!(
        "job {} {}",
        job.name,
        job.location.as_deref().unwrap_or_default()
    ));
    let mut reply = HttpResponse::Accepted();
    reply.insert_header((header::LOCATION, format!("/v1/jobs/{}", job.name)));
    json_with(reply, &job)
}

async fn backup(mut call: Call, body: Body) -> HandlerResult {
    let body = call.json::<BackupBody>(body).await?;
    let new = NewJob {
        name: body.name,
        task: Task::Backup { to: body.to, key: secret(body.key)?, is_continuous: body.continuous },
        range: body.range.map(|it| stored_range(&mut call, it)).transpose()?,
        at: time(&call, "at", body.at).await?,
        bytes_per_second: rate(body.rate)?,
        interval: interval(body.interval)?,
    };
    start(&call, new, takeover(&call, body.data_only, false)).await
}

fn too_slow() -> Problem {
    let detail = "the files could not be listed before the deadline; try a longer timeout";
    Problem::new(Code::LocationUnavailable, detail)
}

/// Shows as dates only the times that a restore can be given as dates. Earlier ones may be from another cluster.
fn show_dates(call: &Call, shown: &mut BackupOut) {
    for point in [&mut shown.earliest, &mut shown.latest] {
        let date = point.time.dated(call.shift());
        if date.0 >= call.shift().since {
            point.time = date;
        }
    }
}

async fn inspect(call: Call, body: Body) -> HandlerResult {
    let (body, parts) = (call.json::<InspectBody>(body).await?, &call.state.parts);
    let found =
        parts.env.within(call.deadline(), parts.jobs.summary(&body.from, secret(body.key)?)).await;
    let mut shown = BackupOut::from(found.ok_or_else(too_slow)??);
    show_dates(&call, &mut shown);
    ok(&shown)
}

async fn list(call: Call, body: Body) -> HandlerResult {
    let (body, parts) = (call.json::<ListBackupsBody>(body).await?, &call.state.parts);
    let search = parts.jobs.find_backups(body.from.as_deref(), secret(body.key)?);
    let (found, truncated) =
        parts.env.within(call.deadline(), search).await.ok_or_else(too_slow)??;
    let mut items = Vec::from_iter(found.into_iter().map(ListedBackup::from));
    items.iter_mut().flat_map(|it| &mut it.contents).for_each(|it| show_dates(&call, it));
    ok(&BackupsOut { items, truncated })
}

async fn verify(call: Call, body: Body) -> HandlerResult {
    let body = call.json::<VerifyBackupBody>(body).await?;
    let new = NewJob {
        name: body.name,
        task: Task::Verify { from: body.from, key: secret(body.key)? },
        range: None,
        at: None,
        bytes_per_second: rate(body.rate)?,
        interval: None,
    };
    start(&call, new, takeover(&call, false, false)).await
}

async fn restore(mut call: Call, body: Body) -> HandlerResult {
    let body = call.json::<RestoreBody>(body).await?;
    if (body.with_users || body.definitions_only) && (body.data_only || body.range.is_some()) {
        return Err(Problem::bad_parameter(
            if body.with_users { "with_users" } else { "definitions_only" },
            "a restore of a range, or of data only, has no users or other definitions",
        ));
    }
    let has_prefix = body.range.as_ref().is_some_and(|it| it.prefix.is_some());
    let range = body.range.map(|it| stored_range(&mut call, it)).transpose()?;
    let rename = match (body.new_prefix.map(|it| it.key()).transpose()?, &range) {
        (None, _) => None,
        (Some(_), None) => {
            return Err(Problem::bad_parameter(
                "new_prefix",
                "a new prefix needs a range, such as the prefix to replace",
            ));
        }
        (Some(prefix), Some(KeyRange { start, .. })) => {
            call.check_key_size(&prefix)?;
            let space = start.slice(..PREFIX_LEN);
            Some(Rename {
                to: [&space[..], &prefix].concat().into(),
                from: if has_prefix { start.clone() } else { space },
            })
        }
    };
    let (task, at) = (
        Task::Restore { from: body.from, key: secret(body.key)?, rename },
        time(&call, "at", body.at).await?,
    );
    start(
        &call,
        NewJob {
            name: body.name,
            task,
            range,
            at,
            bytes_per_second: rate(body.rate)?,
            interval: None,
        },
        Takeover {
            is_definitions_only: body.definitions_only,
            ..takeover(&call, body.data_only, body.with_users)
        },
    )
    .await
}

async fn flashback(mut call: Call, body: Body) -> HandlerResult {
    let body = call.json::<FlashbackBody>(body).await?;
    let (range, at) =
        (Some(stored_range(&mut call, body.range)?), time(&call, "to", Some(body.to)).await?);
    start(
        &call,
        NewJob {
            name: body.name,
            task: Task::Flashback,
            range,
            at,
            bytes_per_second: rate(body.rate)?,
            interval: None,
        },
        Takeover::DATA_ONLY,
    )
    .await
}

async fn feed(mut call: Call, body: Body) -> HandlerResult {
    let body = call.json::<FeedBody>(body).await?;
    let has_credentials = body.token.is_some() || body.ca.is_some();
    let remote =
        |urls| Remote { urls, token: body.token.map(|it| it.trim().to_owned()), ca: body.ca };
    let to = match (body.to, body.to_cluster) {
        (Some(url), None) if url.starts_with("http://") || url.starts_with("https://") => {
            Destination::Webhook(remote(vec![url]))
        }
        (Some(_), None) if has_credentials => {
            return Err(Problem::bad_parameter("to", "`token` and `ca` do not apply to files"));
        }
        (Some(location), None) => Destination::Files(location),
        (None, Some(_)) if body.old => {
            return Err(Problem::bad_parameter("old", "`old` does not apply to another cluster"));
        }
        (None, Some(urls)) => Destination::Cluster(remote(urls)),
        _ => return Err(Problem::bad_parameter("to", "specify either `to` or `to_cluster`")),
    };
    let new = NewJob {
        name: body.name,
        task: Task::Feed { to, with_rows: body.initial, with_old: body.old },
        range: body.range.map(|it| stored_range(&mut call, it)).transpose()?,
        at: time(&call, "from", body.from).await?,
        bytes_per_second: rate(body.rate)?,
        interval: interval(body.interval)?,
    };
    start(&call, new, Takeover::DATA_ONLY).await
}

async fn apply(call: Call, body: Body) -> HandlerResult {
    let (checkpoint, is_first) = call.state.parts.jobs.apply_feed(&body.0, &call.options()).await?;
    if !is_first {
        call.omit_from_audit();
    }
    Ok(HttpResponse::Ok().content_type("application/octet-stream").body(checkpoint))
}
