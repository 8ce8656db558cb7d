//! `troupe data inspect`: describes a Store as it would be once it had applied its whole log.
use super::rows::{Rows, key_name};
use super::{Stopped, open_replayed};
use serde_json::{Value, json};
use std::path::Path;
use troupe_storage::region_state::ReplicaState;
use troupe_terminal::CliError;
use troupe_terminal::cli::OutputFormat;
use troupe_terminal::output::{Cell, Column, column, print_list, print_object, write_line};
use troupe_types::{Region, SYSTEM_REGION};

const COLUMNS: &[Column] = &[
    column("REGION", "/region", Cell::Plain),
    column("STATE", "/state", Cell::Plain),
    column("START", "/start", Cell::Plain),
    column("END", "/end", Cell::Plain),
    column("STORES", "/stores", Cell::Plain),
    column("TERM", "/term", Cell::Plain),
    column("COMMITTED", "/committed", Cell::Plain),
    column("LAST", "/last_index", Cell::Plain),
    column("SIZE", "/approximate_bytes", Cell::Bytes),
];

pub(super) fn run(folder: &Path, format: OutputFormat) -> Result<(), CliError> {
    let (stopped, _, mut problems) = open_replayed(folder)?;
    let mut replicas = stopped.replicas()?;
    replicas.sort_by(|one, other| one.1.range().cmp(&other.1.range()));
    let mut items = Vec::new();
    for (_, state) in &replicas {
        items.push(match state {
            ReplicaState::Normal { region, .. } => describe(&stopped, region, "normal")?,
            ReplicaState::Quarantined { region, .. } => describe(&stopped, region, "quarantined")?,
            ReplicaState::Applying { manifest, .. } => {
                describe(&stopped, &manifest.region, "installing")?
            }
            ReplicaState::Tombstone { .. } => continue,
        });
    }
    let (ident, keyspaces) = (&stopped.ident, Rows::of(&stopped)?.keyspaces(&mut problems));
    let mut answer = json!({
        "cluster": ident.cluster, "node": ident.node, "store": ident.store, "keyspaces": keyspaces,
    });
    if format == OutputFormat::Table {
        print_object(format, &answer)?;
        write_line("")?;
    }
    answer["items"] = items.into();
    problems.print("problem");
    print_list(format, &answer, COLUMNS)
}

fn describe(stopped: &Stopped, region: &Region, state: &str) -> Result<Value, CliError> {
    let (engine, range) = (&*stopped.disks.engine, &region.range);
    let log = stopped.disks.log.state(region.id)?.unwrap_or_default();
    let start = if region.id == SYSTEM_REGION { "(PD)".to_owned() } else { key_name(&range.start) };
    // The end of a space is a single byte.
    let end = (range.end.len() > 1).then(|| key_name(&range.end));
    Ok(json!({
        "region": region.id,
        "state": state,
        "start": start,
        "end": end,
        "epoch": region.epoch,
        "stores": Vec::from_iter(region.peers.iter().map(|peer| peer.store)),
        "term": log.hard_state.term,
        "vote": log.hard_state.vote,
        "first_index": log.truncated.0.next(),
        "committed": log.hard_state.commit,
        "last_index": log.last_index,
        "approximate_bytes": engine.approximate_bytes(&range.data_range()),
    }))
}
