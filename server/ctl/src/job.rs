//! `troupe backup`, `restore`, `flashback`, `feed` and `job`.
use crate::api::{ApiRequest, Body, Client, curl_line, path_segment};
use crate::cli::{ArchiveArgs, BackupCommand, JobCommand, JobName, JobsCommand, NewJobArgs};
use reqwest::Method;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;
use troupe_terminal::CliError;
use troupe_terminal::cli::ClientArgs;
use troupe_terminal::output::{
    Cell, Column, Progress, column, print_list, print_object, require_confirmation, write_line,
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const COLUMNS: &[Column] = &[
    column("NAME", "/name", Cell::Plain),
    column("KIND", "/kind", Cell::Plain),
    column("STATE", "/state", Cell::Plain),
    column("NODE", "/node", Cell::Plain),
    column("ROWS", "/rows", Cell::Plain),
    column("SIZE", "/bytes", Cell::Bytes),
    column("LAG (MS)", "/lag_ms", Cell::Plain),
    column("LOCATION", "/location", Cell::Plain),
    column("ERROR", "/error", Cell::Plain),
];
const BACKUP_COLUMNS: &[Column] = &[
    column("LOCATION", "/location", Cell::Plain),
    column("WRITTEN", "/written", Cell::Plain),
    column("RESTORES UP TO", "/contents/latest/time", Cell::Plain),
    column("ROWS", "/contents/rows", Cell::Plain),
    column("SIZE", "/contents/bytes", Cell::Bytes),
    column("ENCRYPTED", "/encrypted", Cell::Plain),
    column("ERROR", "/error", Cell::Plain),
];

/// What a command waits for.
#[derive(Clone, Copy, PartialEq)]
enum Goal {
    Nothing,
    /// The first batch and any initial rows of a job that has no end.
    Rows,
    Done,
}

/// Runs a command for jobs.
pub async fn run(client: &ClientArgs, command: &JobsCommand) -> Result<(), CliError> {
    let (request, goal) = request(command)?;
    let request = request.with_timeout(client.timeout);
    if client.show_curl {
        return write_line(&curl_line(client, &without_secrets(request)));
    }
    if let JobsCommand::Flashback { to, .. } = command {
        require_confirmation(client, &format!("undo all changes to this range since {to}?"))?;
    }
    let connection = Client::new(client)?;
    let answer = connection.send(&request).await?.json()?;
    match command {
        JobsCommand::Job(JobCommand::List) => print_list(client.output, &answer, COLUMNS),
        JobsCommand::Backup(BackupCommand::List { .. }) => {
            if answer["truncated"] == true {
                eprintln!("troupe: there are too many folders to search; name a narrower location");
            }
            print_list(client.output, &answer, BACKUP_COLUMNS)
        }
        _ => {
            let job = wait(&connection, answer, goal).await?;
            print_object(client.output, &job)?;
            if goal == Goal::Done && job["kind"] == "restore" {
                warn_of_omissions(&job);
            }
            Ok(())
        }
    }
}

fn warn_of_omissions(restore: &Value) {
    if let Some(note) = restore["note"].as_str().filter(|_| restore["rows"] == 0) {
        eprintln!("troupe: {note}");
    }
    for line in restore["skipped"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        eprintln!("troupe: not restored: {line}");
    }
}

/// Omits a flag that is not set, which a node of an older build would not know.
fn flag(is_set: bool) -> Option<bool> {
    is_set.then_some(true)
}

fn without_secrets(mut request: ApiRequest) -> ApiRequest {
    for name in ["key", "token"] {
        if let Body::Json(body) = &mut request.body
            && let Some(secret) = body.get_mut(name)
        {
            *secret = json!(name.to_uppercase());
        }
    }
    request
}

async fn wait(connection: &Client, mut job: Value, goal: Goal) -> Result<Value, CliError> {
    let has_reached = |job: &Value| {
        job["state"] == "done"
            || (goal == Goal::Rows && job["batches"] != 0 && job.get("resolved").is_some())
    };
    if goal == Goal::Nothing || has_reached(&job) {
        return Ok(job);
    }
    let name = job["name"].as_str().unwrap_or_default().to_owned();
    let (mut progress, mut reported) = (Progress::new(&name), Value::Null);
    let count = |job: &Value, what| job[what].as_u64().unwrap_or_default();
    while !has_reached(&job) {
        match (job["state"].as_str(), job["error"].as_str()) {
            (Some("running"), Some(error)) if job["error"] != reported => {
                eprintln!("troupe: job {name} is waiting: {error}");
                eprintln!("  it keeps retrying after Ctrl-C; `troupe job delete {name}` stops it");
            }
            (Some("running"), _) => {}
            (Some("failed"), Some(error)) => {
                return Err(CliError::Failed(format!(
                    "job {name} has failed: {error}\n  fix the cause and run `troupe job resume {name}`, or delete the job"
                )));
            }
            _ => {
                return Err(CliError::Undecided(format!(
                    "job {name} is paused; `troupe job resume {name}` continues it"
                )));
            }
        }
        reported = job["error"].take();
        progress.update(count(&job, "rows"), count(&job, "bytes"));
        tokio::time::sleep(POLL_INTERVAL).await;
        let lost = |error| {
            CliError::Undecided(format!(
                "{error}\nthe job may still be running; see `troupe job get {name}`"
            ))
        };
        job = connection.send(&named(Method::GET, &name, "")).await.map_err(lost)?.json()?;
    }
    progress.finish(count(&job, "rows"), count(&job, "bytes"), "");
    Ok(job)
}

fn request(command: &JobsCommand) -> Result<(ApiRequest, Goal), CliError> {
    let (path, job, goal, mut body) = match command {
        JobsCommand::Job(command) => return Ok(control(command)),
        JobsCommand::Backup(BackupCommand::Inspect(ArchiveArgs { location, key_file })) => {
            let body = without_nulls(json!({ "from": location, "key": read(key_file)? }));
            return Ok((ApiRequest::post("/v1/backups/inspect", body), Goal::Nothing));
        }
        JobsCommand::Backup(BackupCommand::List { location, key_file }) => {
            let body = without_nulls(json!({ "from": location, "key": read(key_file)? }));
            return Ok((ApiRequest::post("/v1/backups/list", body), Goal::Nothing));
        }
        JobsCommand::Backup(BackupCommand::Verify { archive, name, rate, detach }) => {
            let (from, key) = (&archive.location, read(&archive.key_file)?);
            let body =
                without_nulls(json!({ "from": from, "key": key, "name": name, "rate": rate }));
            let goal = if *detach { Goal::Nothing } else { Goal::Done };
            return Ok((ApiRequest::post("/v1/backups/verify", body), goal));
        }
        JobsCommand::Backup(BackupCommand::Create {
            archive,
            at,
            continuous,
            interval,
            data_only,
            job,
        }) => {
            let (to, key) = (&archive.location, read(&archive.key_file)?);
            let body = json!({
                "to": to, "key": key, "at": at, "continuous": continuous, "interval": interval,
                "data_only": flag(*data_only),
            });
            ("/v1/backups", &**job, if *continuous { Goal::Rows } else { Goal::Done }, body)
        }
        JobsCommand::Restore {
            archive,
            at,
            new_prefix,
            data_only,
            with_users,
            definitions_only,
            job,
        } => {
            let (from, key, prefix) =
                (&archive.location, read(&archive.key_file)?, bytes(job, new_prefix));
            let body = json!({
                "from": from, "key": key, "at": at, "new_prefix": prefix,
                "data_only": flag(*data_only), "with_users": flag(*with_users),
                "definitions_only": flag(*definitions_only),
            });
            ("/v1/restores", job, Goal::Done, body)
        }
        JobsCommand::Flashback { job, .. } if range(job).is_null() => {
            return Err(CliError::Usage(
                "choose the keys with --prefix, --start, --end or --space".to_owned(),
            ));
        }
        JobsCommand::Flashback { to, job } => {
            ("/v1/flashbacks", job, Goal::Done, json!({ "to": to }))
        }
        JobsCommand::Feed(feed) => {
            let body = json!({
                "to": feed.to, "to_cluster": feed.to_cluster,
                "token": read(&feed.to_token_file)?, "ca": read(&feed.to_ca_file)?,
                "from": feed.from, "initial": feed.initial, "old": feed.old, "interval": feed.interval,
            });
            ("/v1/feeds", &feed.job, Goal::Rows, body)
        }
    };
    (body["name"], body["rate"], body["range"]) = (json!(job.name), json!(job.rate), range(job));
    Ok((ApiRequest::post(path, without_nulls(body)), if job.detach { Goal::Nothing } else { goal }))
}

fn control(command: &JobCommand) -> (ApiRequest, Goal) {
    let request = match command {
        JobCommand::List => ApiRequest::get("/v1/jobs"),
        JobCommand::Get(JobName { name }) | JobCommand::Wait(JobName { name }) => {
            named(Method::GET, name, "")
        }
        JobCommand::Pause(job) => named(Method::POST, &job.name, "/pause"),
        JobCommand::Resume { job, here } => {
            named(Method::POST, &job.name, "/resume").with_optional("here", here.then_some(true))
        }
        JobCommand::Finish(job) => named(Method::POST, &job.name, "/finish"),
        JobCommand::Delete(job) => named(Method::DELETE, &job.name, ""),
    };
    (
        request,
        if matches!(command, JobCommand::Wait(_) | JobCommand::Finish(_)) {
            Goal::Done
        } else {
            Goal::Nothing
        },
    )
}

fn named(method: Method, name: &str, action: &str) -> ApiRequest {
    ApiRequest::new(method, format!("/v1/jobs/{}{action}", path_segment(name)))
}

fn bytes(job: &NewJobArgs, text: &Option<String>) -> Value {
    if job.hex && text.is_some() { json!({ "hex": text }) } else { json!(text) }
}

/// Returns null for all keys.
fn range(job: &NewJobArgs) -> Value {
    let [prefix, start, end] =
        [&job.range.prefix, &job.range.start, &job.range.end].map(|it| bytes(job, it));
    let space = job.space.map(|it| it.as_str());
    let range = without_nulls(
        json!({ "space": space, "keyspace": job.keyspace, "prefix": prefix, "start": start, "end": end }),
    );
    if range == json!({}) { Value::Null } else { range }
}

fn without_nulls(mut object: Value) -> Value {
    if let Value::Object(fields) = &mut object {
        fields.retain(|_, value| !value.is_null());
    }
    object
}

fn read(file: &Option<PathBuf>) -> Result<Option<String>, CliError> {
    let read = |path: &PathBuf| {
        std::fs::read_to_string(path)
            .map_err(|source| CliError::io(format!("cannot read {}", path.display()), source))
    };
    file.as_ref().map(read).transpose()
}
