//! Finds the work of TiCDC, TiKV-CDC and BR in the keys that they keep in etcd, for the list of jobs.
//!
//! | program | definition | checkpoint |
//! |---|---|---|
//! | TiCDC | `/tidb/cdc/CLUSTER/NAMESPACE/changefeed/info/ID` | `…/changefeed/status/ID` |
//! | TiKV-CDC | `/tikv/cdc/changefeed/info/ID` | `/tikv/cdc/job/ID` |
//! | BR | `/tidb/br-stream/info/TASK` | `/tidb/br-stream/checkpoint/TASK/central_global` |
//!
//! Any administrator can write these keys, so a record that cannot be parsed is left out.
use super::Direct;
use bytes::Bytes;
use prost::Message;
use serde::Deserialize;
use std::collections::BTreeMap;
use tonic::Status;
use troupe_actors::client::kv_service::{CallOptions, KvService};
use troupe_config::TikvListener;
use troupe_jobs::{ForeignJob, Program, State};
use troupe_types::key::{raw_range, txn_range};
use troupe_types::{KeyRange, NodeId, Timestamp};

const TICDC: Program = Program {
    name: "TiCDC",
    kind: "changefeed",
    control: "TiCDC runs it; control it with `cdc cli changefeed`",
};
const TIKV_CDC: Program = Program {
    name: "TiKV-CDC",
    kind: "changefeed",
    control: "TiKV-CDC runs it; control it with `tikv-cdc cli changefeed`",
};
const BR: Program =
    Program { name: "BR", kind: "log-backup", control: "BR runs it; control it with `br log`" };

/// The values under a prefix, by the rest of their keys.
type Values = BTreeMap<String, Bytes>;
type Parser = fn(&Values, u32) -> Vec<ForeignJob>;

const PARSERS: [(&str, Parser); 3] =
    [("/tidb/cdc/", ticdc), ("/tikv/cdc/", tikv_cdc), ("/tidb/br-stream/", log_backups)];

/// Returns the work in the etcd of every port.
pub(crate) async fn foreign_jobs(
    service: &KvService,
    node: NodeId,
    options: &CallOptions,
) -> Result<Vec<ForeignJob>, Status> {
    let find = async |keyspace, (prefix, parse): (&str, Parser)| {
        let records = Direct::new(service, node, keyspace, options).records_under(prefix).await?;
        let values = records.into_iter().filter_map(|it| {
            Some((str::from_utf8(&it.key).ok()?.strip_prefix(prefix)?.to_owned(), it.value))
        });
        Ok::<_, Status>((keyspace, parse(&values.collect(), keyspace)))
    };
    let ports = [TikvListener::Tidb.keyspace(), 0];
    let searches = ports.into_iter().flat_map(|keyspace| PARSERS.map(|it| find(keyspace, it)));
    let mut all = BTreeMap::new();
    for (keyspace, found) in futures::future::try_join_all(searches).await? {
        for mut job in found {
            if all.contains_key(&job.name) {
                job.name = format!("{}.{keyspace}", job.name);
            }
            all.insert(job.name.clone(), job);
        }
    }
    Ok(all.into_values().collect())
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Changefeed {
    sink_uri: String,
    start_ts: u64,
    state: String,
    error: Option<ChangefeedError>,
    warning: Option<ChangefeedError>,
}

#[derive(Deserialize)]
struct ChangefeedError {
    message: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct ChangefeedStatus {
    checkpoint_ts: u64,
}

/// Returns the scheme and the hosts. The rest of a URL may hold a secret.
fn origin(url: &str) -> Option<String> {
    let (scheme, rest) = url.split_once("://")?;
    let rest = rest.split(['?', '#']).next()?;
    // An `@` that is not before the hosts means that a password has an unescaped character.
    let hosts = rest.split('/').next()?.rsplit('@').next()?;
    let is_clear = url.matches('@').count() == rest.split('/').next()?.matches('@').count();
    Some(format!("{scheme}://{}", if is_clear { hosts } else { "" }))
}

fn changefeed(
    (name, program, range): (String, Program, KeyRange),
    info: &[u8],
    status: Option<&Bytes>,
) -> Option<ForeignJob> {
    let info: Changefeed = serde_json::from_slice(info).ok()?;
    let status = status.and_then(|it| serde_json::from_slice::<ChangefeedStatus>(it).ok());
    // A changefeed keeps its last error after it has recovered.
    let (state, error) = match info.state.as_str() {
        "removed" => return None,
        "finished" => (State::Done, None),
        "stopped" => (State::Paused, None),
        "failed" => (State::Failed, info.error),
        "warning" => (State::Running, info.warning.or(info.error)),
        "pending" | "error" => (State::Running, info.error.or(info.warning)),
        _ => (State::Running, None),
    };
    Some(ForeignJob {
        name,
        program,
        state,
        location: origin(&info.sink_uri),
        range,
        start: Timestamp(info.start_ts),
        checkpoint: Timestamp(status.map_or(0, |it| it.checkpoint_ts).max(info.start_ts)),
        error: error.map(|it| it.message),
    })
}

fn ticdc(values: &Values, keyspace: u32) -> Vec<ForeignJob> {
    let parse = |(key, info): (&String, &Bytes)| {
        let (scope, id) = key.split_once("/changefeed/info/")?;
        let name = match scope.split_once('/')? {
            // Copies from before an upgrade of TiCDC.
            ("__backup__", _) => return None,
            ("default", "default") => format!("ticdc.{id}"),
            (cluster, namespace) => format!("ticdc.{cluster}.{namespace}.{id}"),
        };
        let status = values.get(&format!("{scope}/changefeed/status/{id}"));
        changefeed((name, TICDC, txn_range(keyspace, b"", b"")), info, status)
    };
    values.iter().filter_map(parse).collect()
}

fn tikv_cdc(values: &Values, keyspace: u32) -> Vec<ForeignJob> {
    let parse = |(key, info): (&String, &Bytes)| {
        let id = key.strip_prefix("changefeed/info/")?;
        let job = (format!("tikv-cdc.{id}"), TIKV_CDC, raw_range(keyspace, b"", b""));
        changefeed(job, info, values.get(&format!("job/{id}")))
    };
    values.iter().filter_map(parse).collect()
}

/// A part of BR's `StreamBackupTaskInfo`.
#[derive(Message)]
struct LogTask {
    #[prost(uint64, tag = "2")]
    start_ts: u64,
    #[prost(uint64, tag = "3")]
    end_ts: u64,
}

/// A part of BR's `StreamBackupError`.
#[derive(Message)]
struct LogError {
    #[prost(string, tag = "3")]
    message: String,
}

fn log_backups(values: &Values, keyspace: u32) -> Vec<ForeignJob> {
    let parse = |(key, info): (&String, &Bytes)| {
        let (name, task) = (key.strip_prefix("info/")?, LogTask::decode(&info[..]).ok()?);
        let checkpoint = values.get(&format!("checkpoint/{name}/central_global"));
        let checkpoint = checkpoint.and_then(|it| it[..].try_into().ok()).map(u64::from_be_bytes);
        let checkpoint = checkpoint.unwrap_or(0).max(task.start_ts);
        let errors = format!("last-error/{name}/");
        let error = values.range(errors.clone()..).next().filter(|it| it.0.starts_with(&errors));
        let error = error.and_then(|it| LogError::decode(&it.1[..]).ok()).map(|it| it.message);
        let state = match values.contains_key(&format!("pause/{name}")) {
            true if error.is_some() => State::Failed,
            true => State::Paused,
            false if (1..=checkpoint).contains(&task.end_ts) => State::Done,
            false => State::Running,
        };
        Some(ForeignJob {
            name: format!("br.{name}"),
            program: BR,
            state,
            location: None,
            range: txn_range(keyspace, b"", b""),
            start: Timestamp(task.start_ts),
            checkpoint: Timestamp(checkpoint),
            error,
        })
    };
    values.iter().filter_map(parse).collect()
}
