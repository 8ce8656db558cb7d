//! The subcommands, and the files that carry reports and plans between machines.
use super::core::{NodeFiles, Plan, Report, plan};
use super::{MANUAL, RecoverError, apply, check, collect, describe};
use crate::cli::{RecoverArgs, RecoverCommand};
use crate::offline::{Access, Stopped};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::net::{TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::Duration;
use troupe_node::files::nodes_known_to;
use troupe_terminal::CliError;
use troupe_terminal::cli::{ClientArgs, GiveUpArgs};
use troupe_terminal::output::require_confirmation;
use troupe_types::raw_value::value_hash;
use troupe_types::{UnixMillis, codec, version};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

impl From<RecoverError> for CliError {
    fn from(error: RecoverError) -> Self {
        match error {
            RecoverError::Storage(error) => error.into(),
            other => Self::Failed(format!("{other}. {MANUAL}")),
        }
    }
}

/// Runs `troupe recover`. The caller supplies `give_up`, the one step that talks to a running cluster.
pub fn run(
    client: &ClientArgs,
    args: &RecoverArgs,
    give_up: impl FnOnce(&GiveUpArgs) -> Result<(), CliError>,
) -> Result<(), CliError> {
    match &args.command {
        None => match show_plan(client, collect_all(&args.data)?)? {
            Some(plan) if !args.dry_run => {
                apply_all(client, &plan, &args.data, args.ignore_running)
            }
            Some(_) | None => Ok(()),
        },
        Some(RecoverCommand::GiveUp(args)) => give_up(args),
        Some(RecoverCommand::Collect { data, out }) => save(out, &collect_all(data)?),
        Some(RecoverCommand::Plan { reports, out }) => {
            let reports = reports.iter().map(|path| load::<Vec<Report>>(path, "report"));
            let plan = show_plan(client, reports.collect::<Result<Vec<_>, _>>()?.concat())?;
            plan.map_or(Ok(()), |plan| save(out, &plan))
        }
        Some(RecoverCommand::Apply { plan, data, ignore_running }) => {
            let plan: Plan = load(plan, "plan")?;
            describe::print(&plan, client.output)?;
            apply_all(client, &plan, data, *ignore_running)
        }
    }
}

fn collect_all(folders: &[PathBuf]) -> Result<Vec<Report>, CliError> {
    let mut reports = Vec::new();
    for folder in folders {
        let copy = Stopped::open(folder, Access::Read)?;
        let files = NodeFiles {
            nodes: nodes_known_to(folder),
            settings: cached(&folder.join("settings.json")),
            revoked_keys: cached(&folder.join("revoked.json")),
        };
        let now = UnixMillis((troupe_terminal::clock::unix_seconds() * 1000.0) as u64);
        reports.push(collect(&copy.data(), files, now)?);
    }
    Ok(reports)
}

/// Reads a file that only a node's first directory has.
fn cached<T: DeserializeOwned + Default>(path: &Path) -> T {
    serde_json::from_slice(&std::fs::read(path).unwrap_or_default()).unwrap_or_default()
}

fn show_plan(client: &ClientArgs, reports: Vec<Report>) -> Result<Option<Plan>, CliError> {
    let plan = plan(reports)?;
    if !plan.is_needed() {
        eprintln!("There is nothing to recover: no Store is missing. Start the nodes.");
        return Ok(None);
    }
    describe::print(&plan, client.output)?;
    Ok(Some(plan))
}

fn apply_all(
    client: &ClientArgs,
    plan: &Plan,
    folders: &[PathBuf],
    ignore_running: bool,
) -> Result<(), CliError> {
    if !ignore_running {
        check_lost_nodes_are_down(plan)?;
    }
    require_confirmation(client, "recover the cluster by this plan? That cannot be undone.")?;
    let stores = folders.iter().map(|folder| Stopped::open(folder, Access::Write));
    let stores: Vec<Stopped> = stores.collect::<Result<_, _>>()?;
    stores.iter().try_for_each(|store| check(plan, &store.data()))?;
    for store in &stores {
        apply(plan, &store.data())?;
        eprintln!("Store {} is recovered.", store.ident.store);
    }
    if stores.len() < plan.survivors.len() {
        eprintln!("Every survivor must apply this plan before it starts.");
    }
    eprintln!("Start the survivors, then join new nodes with empty directories.");
    Ok(())
}

/// Recovering one node of a healthy cluster would fence all the others.
fn check_lost_nodes_are_down(plan: &Plan) -> Result<(), CliError> {
    for (node, stores) in &plan.files.nodes {
        if plan.keeps(node.id) || !stores.iter().any(|store| plan.lost.contains(store)) {
            continue;
        }
        let mut addresses = node.grpc_address.to_socket_addrs().into_iter().flatten();
        if addresses.any(|address| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok()) {
            return Err(CliError::Failed(format!(
                "the plan gives up node {}, but {} accepts connections; stop that node and include it \
                 as a survivor, or pass --ignore-running if something else runs there. {MANUAL}",
                node.id, node.grpc_address
            )));
        }
    }
    Ok(())
}

/// Covers the build too, because all replicas of PD must be rewritten in the same way.
fn checksum(content: &impl Serialize) -> u64 {
    value_hash(&codec::encode(&(version::build(), content)))
}

fn save(path: &Path, content: &impl Serialize) -> Result<(), CliError> {
    let text =
        serde_json::to_vec(&(checksum(content), content)).expect("invariant: it is plain JSON");
    std::fs::write(path, text)
        .map_err(|source| CliError::io(format!("cannot write {}", path.display()), source))
}

fn load<T: Serialize + DeserializeOwned>(path: &Path, what: &str) -> Result<T, CliError> {
    let name = path.display();
    let text = std::fs::read(path)
        .map_err(|source| CliError::io(format!("cannot read {name}"), source))?;
    match serde_json::from_slice::<(u64, T)>(&text) {
        Ok((sum, content)) if sum == checksum(&content) => Ok(content),
        Ok(_) | Err(_) => Err(CliError::Usage(format!(
            "{name} is not a {what} from this version of `troupe recover`, or has been changed. {MANUAL}"
        ))),
    }
}
