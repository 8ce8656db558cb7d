//! The table columns for each list.
use crate::cli::{
    BoundaryCommand, ConfigCommand, CtlCommand, LocksArgs, LocksCommand, OperatorsArgs,
    RegionCommand, RuleCommand,
};
use serde_json::{Value, json};
use troupe_terminal::CliError;
use troupe_terminal::output::{Cell, Column, cell, column, size, table};

const STORES: &[Column] = &[
    column("ID", "/id", Cell::Plain),
    column("NODE", "/node", Cell::Plain),
    column("STATE", "/state", Cell::Plain),
    column("SILENT MS", "/silent_ms", Cell::Plain),
    column("REGIONS", "/regions", Cell::Plain),
    column("LEADERS", "/leaders", Cell::Plain),
    column("HALTED", "/halted", Cell::Plain),
    column("CAPACITY", "/capacity_bytes", Cell::Bytes),
    column("FREE", "/available_bytes", Cell::Bytes),
    column("WRITES", "/writes", Cell::Plain),
    column("READS", "/reads", Cell::Plain),
    column("WEIGHT", "/schedule/region_weight", Cell::Plain),
    column("LEADER WEIGHT", "/schedule/leader_weight", Cell::Plain),
    column("SCORE", "/schedule/region_score", Cell::Plain),
    column("TROUBLES", "/schedule/troubles", Cell::Plain),
    column("LABELS", "/labels", Cell::Pairs),
];

const REGIONS: &[Column] = &[
    column("ID", "/id", Cell::Plain),
    column("SPACE", "/range", Cell::Space),
    column("START", "/range/start", Cell::Plain),
    column("END", "/range/end", Cell::Plain),
    column("LEADER", "/leader", Cell::Peers),
    column("PEERS", "/peers", Cell::Peers),
    column("DOWN", "/down", Cell::Plain),
    column("NO SPACE", "/without_room", Cell::Plain),
    column("SIZE", "/approximate_bytes", Cell::Bytes),
    column("KEYS", "/approximate_keys", Cell::Plain),
    column("READS/S", "/load/reads_per_second", Cell::Plain),
    column("WRITES/S", "/load/writes_per_second", Cell::Plain),
    column("MERGE", "/merge/state", Cell::Plain),
    column("BEHIND", "/pending", Cell::Plain),
];

const RANGE_HISTORY: &[Column] = &[
    column("AT", "/at", Cell::Plain),
    column("KIND", "/kind", Cell::Plain),
    column("REGION", "/region", Cell::Plain),
    column("NEW OR ABSORBED", "/others", Cell::Plain),
    column("SPACE", "", Cell::Space),
    column("BOUNDARIES", "/keys", Cell::Plain),
    column("TRACE", "/trace", Cell::Plain),
    column("REASON", "/reason", Cell::Plain),
];

const BOUNDARIES: &[Column] =
    &[column("SPACE", "", Cell::Space), column("KEY", "/key", Cell::Plain)];

const RULES: &[Column] = &[
    column("SPACE", "", Cell::Space),
    column("PREFIX", "/prefix", Cell::Plain),
    column("DELIMITER", "/delimiter", Cell::Plain),
];

const ACTORS: &[Column] = &[
    column("ID", "/id", Cell::Plain),
    column("KIND", "/kind", Cell::Plain),
    column("NAME", "/name", Cell::Plain),
    column("STATE", "/state", Cell::Plain),
    column("DEPTH", "/depth", Cell::Plain),
    column("RESTARTS", "/restarts", Cell::Plain),
    column("HANDLED", "/handled", Cell::Plain),
    column("MAX WAIT US", "/max_wait_us", Cell::Plain),
    column("LAST MESSAGE", "/last_message", Cell::Plain),
];

const RESTARTS: &[Column] = &[
    column("AT MS", "/at_ms", Cell::Plain),
    column("ACTOR", "/actor", Cell::Plain),
    column("KIND", "/kind", Cell::Plain),
    column("NAME", "/name", Cell::Plain),
    column("GENERATION", "/generation", Cell::Plain),
    column("VERDICT", "/verdict", Cell::Plain),
    column("PANIC", "/panic", Cell::Plain),
];

const SLOW: &[Column] = &[
    column("AT", "/at", Cell::Plain),
    column("NODE", "/node", Cell::Plain),
    column("REQUEST", "/operation", Cell::Plain),
    column("STATUS", "/status", Cell::Plain),
    column("TOOK MS", "/took_us", Cell::Micros),
    column("TRACE", "/trace", Cell::Plain),
    column("LONGEST PART", "/delay/activity", Cell::Plain),
    column("WHERE", "/delay/place", Cell::Plain),
];

const TXN_CALLS: &[Column] = &[
    column("ENDED", "/request/at", Cell::Plain),
    column("START TS", "/start_ts", Cell::Plain),
    column("NODE", "/request/node", Cell::Plain),
    column("REGION", "/region", Cell::Plain),
    column("CALL", "/request/operation", Cell::Plain),
    column("OUTCOME", "/outcome", Cell::Plain),
    column("TOOK MS", "/request/took_us", Cell::Micros),
    column("LONGEST PART", "/request/delay/place", Cell::Plain),
    column("HOLDER", "/lock/holder", Cell::Plain),
    column("KEY", "/lock/key", Cell::Plain),
    column("TRACE", "/request/trace", Cell::Plain),
];

const TRACES: &[Column] = &[
    column("ID", "/id", Cell::Plain),
    column("AT", "/started_ms", Cell::Time),
    column("SPANS", "/spans", Cell::Plain),
    column("TOOK MS", "/duration_us", Cell::Micros),
    column("ROOT", "/root", Cell::Plain),
];

const OPERATORS: &[Column] = &[
    column("ID", "/id", Cell::Plain),
    column("REGION", "/region", Cell::Plain),
    column("STATE", "/state", Cell::Plain),
    column("AGE MS", "/age_ms", Cell::Plain),
    column("REQUEST", "/request", Cell::Pairs),
    column("ORIGIN", "/origin", Cell::Plain),
    column("WHY", "/purpose", Cell::Plain),
    column("ERROR", "/reason", Cell::Plain),
];

const SCHEDULERS: &[Column] = &[
    column("NAME", "/name", Cell::Plain),
    column("STATE", "/state", Cell::Plain),
    column("RUNNING", "/running", Cell::Plain),
    column("SUCCEEDED", "/succeeded", Cell::Plain),
    column("FAILED", "/failed", Cell::Plain),
    column("COPIED", "/copied_bytes", Cell::Bytes),
    column("VERDICT", "/verdict", Cell::Plain),
];

const PLACEMENT_RULES: &[Column] = &[
    column("NAME", "/name", Cell::Plain),
    column("SPACE", "/range", Cell::Space),
    column("START", "/range/start", Cell::Plain),
    column("END", "/range/end", Cell::Plain),
    column("PRIORITY", "/priority", Cell::Plain),
    column("REPLICAS", "/replicas", Cell::Replicas),
    column("ISOLATION", "/isolation", Cell::Plain),
    column("LEADERS", "/leaders", Cell::Plain),
];

const MISFITS: &[Column] = &[
    column("REGION", "/region", Cell::Plain),
    column("RULE", "/rule", Cell::Plain),
    column("CHANGE", "/request", Cell::Pairs),
    column("WHY", "/purpose", Cell::Plain),
];

const SETTINGS: &[Column] = &[
    column("KEY", "/key", Cell::Plain),
    column("VALUE", "/value", Cell::Plain),
    column("FROM", "/source", Cell::Plain),
    column("SCOPE", "/scope", Cell::Plain),
    column("NEEDS RESTART", "/needs_restart", Cell::Plain),
    column("CLUSTER VALUE IGNORED", "/ignored", Cell::Plain),
];

const SETTING_CHANGES: &[Column] = &[
    column("AT", "/at", Cell::Plain),
    column("KEY", "/key", Cell::Plain),
    column("FROM", "/from", Cell::Plain),
    column("TO", "/to", Cell::Plain),
];

const LOCKS: &[Column] = &[
    column("KEY", "/key", Cell::Plain),
    column("KIND", "/kind", Cell::Plain),
    column("START TS", "/start_ts", Cell::Plain),
    column("PRIMARY", "/primary", Cell::Plain),
    column("AGE MS", "/age_ms", Cell::Plain),
    column("TTL MS", "/ttl_ms", Cell::Plain),
    column("EXPIRED", "/expired", Cell::Plain),
    column("KEYS", "/txn_size", Cell::Plain),
    column("ASYNC", "/async_commit", Cell::Plain),
];

const WAITS: &[Column] = &[
    column("STORE", "/store", Cell::Plain),
    column("WAITER", "/waiter", Cell::Plain),
    column("HOLDER", "/holder", Cell::Plain),
    column("KEY", "/key", Cell::Plain),
    column("WAITED MS", "/waited_ms", Cell::Plain),
];

const BROKEN: &[Column] = &[
    column("AT MS", "/at_ms", Cell::Plain),
    column("VICTIM", "/victim", Cell::Plain),
    column("CYCLE", "/cycle", Cell::Plain),
];

/// Renders the calls of a transaction, and those that its locks held up.
pub(super) fn txn_calls(answer: &Value) -> String {
    let list = |name: &str| answer[name].as_array().map_or(&[][..], Vec::as_slice);
    let mut text = match list("items") {
        [] => {
            "no node remembers a call of this transaction that was slow or met a lock\n".to_owned()
        }
        own => table(TXN_CALLS, own),
    };
    if !list("blocked").is_empty() {
        text += &format!("\nheld up by its locks:\n{}", table(TXN_CALLS, list("blocked")));
    }
    if !list("silent").is_empty() {
        text += &format!("\nnodes that did not respond: {}\n", cell(&answer["silent"]));
    }
    text
}

/// Renders waiting commands and resolved deadlocks, newest last. The detector's edges duplicate the
/// waits, so they appear only in JSON output.
pub(super) fn deadlocks(answer: &Value) -> Result<String, CliError> {
    let list = |name: &str| {
        let items = answer.get(name).and_then(Value::as_array);
        items.ok_or_else(|| CliError::BadResponse(format!("`{name}` is missing")))
    };
    let recent: Vec<Value> = list("recent")?.iter().map(with_cycle).collect();
    Ok(format!(
        "waiting for locks: {}\n{}\nrecent deadlocks: {}\n{}",
        list("waits")?.len(),
        table(WAITS, list("waits")?),
        recent.len(),
        table(BROKEN, &recent)
    ))
}

/// Formats a record's cycle as a list of `waiter->holder (key)` edges.
fn with_cycle(record: &Value) -> Value {
    let links = record.get("cycle").and_then(Value::as_array);
    let links = links.into_iter().flatten().map(|link| {
        let part = |name| cell(link.get(name).unwrap_or(&Value::Null));
        format!("{}->{} ({})", part("waiter"), part("holder"), part("key"))
    });
    let mut shown = record.clone();
    shown["cycle"] = Value::String(links.collect::<Vec<_>>().join(", "));
    shown
}

/// Renders a check of placement rules, with a line for each change and each obstacle.
pub(super) fn misfits(answer: &Value) -> String {
    let items = answer["items"].as_array().map_or(&[][..], Vec::as_slice);
    let mut rows = Vec::new();
    for item in items {
        let obstacle = item["obstacle"]
            .as_str()
            .map(|why| json!({ "request": "none possible", "purpose": why }));
        for mut row in item["changes"].as_array().into_iter().flatten().cloned().chain(obstacle) {
            (row["region"], row["rule"]) = (item["region"].clone(), item["rule"].clone());
            rows.push(row);
        }
    }
    let examined = &answer["examined"];
    if rows.is_empty() {
        return format!("all {examined} Regions examined meet their rule\n");
    }
    let bytes = size(items.iter().filter_map(|item| item["copied_bytes"].as_u64()).sum());
    format!("{}{examined} Regions examined; about {bytes} to copy\n", table(MISFITS, &rows))
}

/// Describes what a traced request spent most of its time on, if the trace says.
pub(super) fn longest_delay(trace: &Value) -> Option<String> {
    let delay = &trace["delay"];
    let ms = delay["took_us"].as_f64()? / 1000.0;
    let (activity, place) = (cell(&delay["activity"]), cell(&delay["place"]));
    let node = delay["node"].as_u64().map(|id| format!(" on node {id}")).unwrap_or_default();
    Some(format!("\nlongest delay: {ms:.3} ms, {activity}, at {place}{node}\n"))
}

/// Returns the columns for `command`, or `None` if its response is not a list.
pub(super) fn columns(command: &CtlCommand) -> Option<&'static [Column]> {
    match command {
        CtlCommand::Stores => Some(STORES),
        CtlCommand::Regions(_) | CtlCommand::Hot { .. } => Some(REGIONS),
        CtlCommand::Region(RegionCommand::History { .. }) => Some(RANGE_HISTORY),
        CtlCommand::Boundary(BoundaryCommand::List { .. }) => Some(BOUNDARIES),
        CtlCommand::Home(_) => Some(super::geo::HOMES),
        CtlCommand::KeepTogether(_) => Some(RULES),
        CtlCommand::Actors { .. } => Some(ACTORS),
        CtlCommand::Restarts => Some(RESTARTS),
        CtlCommand::Slow => Some(SLOW),
        CtlCommand::Traces { id: None, .. } => Some(TRACES),
        CtlCommand::Operators(OperatorsArgs { id: None, .. }) => Some(OPERATORS),
        CtlCommand::Schedulers => Some(SCHEDULERS),
        CtlCommand::Rule(RuleCommand::List) => Some(PLACEMENT_RULES),
        CtlCommand::Config(ConfigCommand::History { .. }) => Some(SETTING_CHANGES),
        CtlCommand::Config(_) => Some(SETTINGS),
        CtlCommand::Locks(LocksArgs { command: None | Some(LocksCommand::List(_)), .. }) => {
            Some(LOCKS)
        }
        CtlCommand::Cluster
        | CtlCommand::Problems
        | CtlCommand::Encryption
        | CtlCommand::Node(_)
        | CtlCommand::Store(_)
        | CtlCommand::Region(_)
        | CtlCommand::Boundary(BoundaryCommand::Unpin { .. })
        | CtlCommand::Actor { .. }
        | CtlCommand::Calls { .. }
        | CtlCommand::Traces { id: Some(_), .. }
        | CtlCommand::Operators(_)
        | CtlCommand::Scheduler(_)
        | CtlCommand::Rule(_)
        | CtlCommand::Geo
        | CtlCommand::WhatIf { .. }
        | CtlCommand::Scatter { .. }
        | CtlCommand::Locks(LocksArgs { command: Some(LocksCommand::Resolve { .. }), .. })
        | CtlCommand::Deadlocks
        | CtlCommand::Gc { .. } => None,
    }
}
