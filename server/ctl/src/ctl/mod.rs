//! `troupe ctl`: inspects and manages a cluster. Each command maps to one documented request,
//! except `config check` and `config explain`, which do not contact a server, `traces ID`,
//! which sends a second request for the longest delay, `encryption`, which also asks each node, and
//! those that wait by asking again.
mod can_stop;
mod check;
mod config;
mod encryption;
mod geo;
pub mod give_up;
mod placement;
mod problems;
mod request;
mod tables;

pub use request::request;

use crate::api::{ApiRequest, Client, curl_line};
use crate::cli::{
    ConfigCommand, CtlArgs, CtlCommand, GcCommand, HomeCommand, NodeCommand, PeerTarget,
    RegionCommand, RuleCommand, StoreCommand,
};
use crate::kv::fetch;
use serde_json::Value;
use std::borrow::Cow;
use std::cmp::Ordering;
use troupe_config::TikvApi;
use troupe_terminal::CliError;
use troupe_terminal::cli::{ClientArgs, OutputFormat};
use troupe_terminal::output::{
    print_cursor, print_list, print_object, require_confirmation, write_line, write_stdout,
};

/// Runs a `troupe ctl` command.
pub async fn run(client: &ClientArgs, args: &CtlArgs) -> Result<(), CliError> {
    if let CtlCommand::Config(ConfigCommand::Check { file }) = &args.command {
        return config::check(file);
    }
    if let CtlCommand::Config(ConfigCommand::Explain { key, config }) = &args.command {
        return config::explain(
            client.output,
            config.as_deref(),
            key.as_deref().unwrap_or_default(),
        );
    }
    let Some(request) = request(&args.command) else {
        return Err(CliError::Usage("this command does not contact a server".to_owned()));
    };
    let is_text = is_text(client.output, &args.command);
    let request =
        request.with_timeout(client.timeout).with_optional("format", is_text.then_some("text"));
    if client.show_curl {
        return write_line(&curl_line(client, &request));
    }
    if let Some(question) = question(&args.command) {
        require_confirmation(client, &question)?;
    }
    if let CtlCommand::Node(NodeCommand::CanStop { id, wait }) = args.command {
        if id.is_none() && client.urls.len() > 1 {
            return Err(CliError::Usage(
                "--url lists several nodes, so name the node by its id".to_owned(),
            ));
        }
        return can_stop::run(client, &request, wait.unwrap_or_default()).await;
    }
    if let CtlCommand::Home(HomeCommand::Set { wait, .. }) = args.command {
        return geo::set(client, &request, wait).await;
    }
    if is_text || matches!(args.command, CtlCommand::Traces { format: Some(_), .. }) {
        return print_trace(&Client::new(client)?, request).await;
    }
    let answer = fetch(client, &request).await?;
    if let CtlCommand::Encryption = args.command {
        return encryption::run(client, &answer).await;
    }
    print(client.output, &args.command, &answer)?;
    if let Some(note) = safe_point_note(&answer).or_else(|| next_step(&args.command)) {
        eprintln!("{note}");
    }
    if let CtlCommand::Region(RegionCommand::Check { .. }) = args.command {
        return check::outcome(&answer);
    }
    if let CtlCommand::Problems = args.command {
        return problems::outcome(&answer);
    }
    outcome(&args.command, &request, &answer)
}

/// Prints a trace as the node renders it. A tree is followed by the longest delay, which only the
/// JSON form contains.
async fn print_trace(client: &Client, request: ApiRequest) -> Result<(), CliError> {
    write_stdout(&client.send(&request).await?.body)?;
    if !request.query.iter().any(|(name, value)| name == "format" && value == "text") {
        return Ok(());
    }
    let trace = client.send(&ApiRequest { query: Vec::new(), ..request }).await?.json()?;
    write_stdout(tables::longest_delay(&trace).unwrap_or_default().as_bytes())
}

/// Returns whether to request plain text: for table output, the node renders a trace as a tree.
fn is_text(format: OutputFormat, command: &CtlCommand) -> bool {
    matches!(
        (format, command),
        (OutputFormat::Table, CtlCommand::Traces { id: Some(_), format: None, .. })
    )
}

/// Returns the confirmation prompt for an irreversible or dangerous command.
fn question(command: &CtlCommand) -> Option<Cow<'static, str>> {
    const FEW_VOTERS: &str =
        "keep fewer than three voters? Regions will not survive the loss of a node.";
    match command {
        CtlCommand::Store(StoreCommand::Remove { .. }) => {
            Some("permanently remove this Store from the cluster?".into())
        }
        CtlCommand::Region(RegionCommand::RemovePeer { target: PeerTarget { dry_run: false, .. }, .. }) => Some("delete this replica?".into()),
        CtlCommand::Region(RegionCommand::Release { force: true, .. }) => Some(
            "release this replica even if its data is wrong? It may serve that data and copy it to \
             new replicas."
                .into(),
        ),
        CtlCommand::Rule(RuleCommand::Set(rule)) if !rule.preview.dry_run && rule.voter_count() < 3 => Some(FEW_VOTERS.into()),
        CtlCommand::Config(ConfigCommand::Set { settings })
            if settings.iter().any(|(key, value)| key.ends_with("replicas") && value.parse() == Ok(1)) => Some(FEW_VOTERS.into()),
        CtlCommand::Config(ConfigCommand::Set { settings }) if settings.iter().any(|(key, _)| key == TikvApi::KEY) => {
            Some("set the API version? TiKV clients that use another one will fail.".into())
        }
        CtlCommand::Home(HomeCommand::Remove { .. }) => Some("remove this home? Its data may then move to any region.".into()),
        CtlCommand::Gc { command: Some(GcCommand::Advance { safe_point }) } => Some(
            format!(
                "move the safe point to {safe_point}? Versions superseded before it may be deleted, and older \
                 reads and transactions will fail."
            )
            .into(),
        ),
        CtlCommand::Store(
            StoreCommand::Show { .. } | StoreCommand::Drain { .. } | StoreCommand::Undrain { .. } | StoreCommand::Set { .. } | StoreCommand::Label { .. },
        )
        | CtlCommand::Region(
            RegionCommand::Show { .. }
            | RegionCommand::Split { .. }
            | RegionCommand::Merge { .. }
            | RegionCommand::History { .. }
            | RegionCommand::AddPeer { .. }
            | RegionCommand::RemovePeer { .. }
            | RegionCommand::MovePeer { .. }
            | RegionCommand::TransferLeader { .. }
            | RegionCommand::Release { force: false, .. }
            | RegionCommand::Check { .. },
        )
        | CtlCommand::Cluster
        | CtlCommand::Problems
        | CtlCommand::Encryption
        | CtlCommand::Node(_)
        | CtlCommand::Stores
        | CtlCommand::Regions(_)
        | CtlCommand::Boundary(_)
        | CtlCommand::KeepTogether(_)
        | CtlCommand::Actors { .. }
        | CtlCommand::Actor { .. }
        | CtlCommand::Restarts
        | CtlCommand::Slow
        | CtlCommand::Calls { .. }
        | CtlCommand::Traces { .. }
        | CtlCommand::Operators(_)
        | CtlCommand::Hot { .. }
        | CtlCommand::Schedulers
        | CtlCommand::Scheduler(_)
        | CtlCommand::Rule(_)
        | CtlCommand::Home(_)
        | CtlCommand::Geo
        | CtlCommand::WhatIf { .. }
        | CtlCommand::Scatter { .. }
        | CtlCommand::Locks(_)
        | CtlCommand::Deadlocks
        | CtlCommand::Gc { command: None | Some(GcCommand::Status | GcCommand::Barrier(_)) }
        | CtlCommand::Config(_) => None,
    }
}

fn print(format: OutputFormat, command: &CtlCommand, answer: &Value) -> Result<(), CliError> {
    if let Some(columns) = tables::columns(command) {
        print_list(format, answer, columns)?;
        if format == OutputFormat::Table {
            print_cursor(answer);
        }
        return Ok(());
    }
    match (command, format) {
        (CtlCommand::Rule(_), OutputFormat::Table) if answer.get("examined").is_some() => {
            write_stdout(tables::misfits(answer).as_bytes())?;
            print_cursor(answer);
            Ok(())
        }
        (CtlCommand::Calls { .. }, OutputFormat::Table) => {
            write_stdout(tables::txn_calls(answer).as_bytes())
        }
        (CtlCommand::Geo, OutputFormat::Table) => write_stdout(geo::regions(answer).as_bytes()),
        (CtlCommand::WhatIf { .. }, OutputFormat::Table) => {
            write_stdout(geo::loss(answer).as_bytes())
        }
        (CtlCommand::Problems, OutputFormat::Table) => {
            write_stdout(problems::render(answer).as_bytes())
        }
        (CtlCommand::Deadlocks, OutputFormat::Table) => {
            write_stdout(tables::deadlocks(answer)?.as_bytes())
        }
        (CtlCommand::Region(RegionCommand::Check { .. }), OutputFormat::Table) => {
            write_stdout(check::render(answer).as_bytes())
        }
        (
            _,
            OutputFormat::Table | OutputFormat::Json | OutputFormat::Ndjson | OutputFormat::Csv,
        ) => print_object(format, answer),
    }
}

/// Explains why the safe point differs from the requested one, if it does.
fn safe_point_note(answer: &Value) -> Option<&'static str> {
    let timestamp = |name| answer.get(name)?.as_str()?.parse::<u64>().ok();
    match timestamp("txn_safe_point")?.cmp(&timestamp("requested")?) {
        Ordering::Greater => {
            Some("the safe point did not move: it is already later than the requested time")
        }
        Ordering::Less => Some("a barrier is holding the safe point back: see `troupe ctl gc`"),
        Ordering::Equal => None,
    }
}

/// Says where to see the effect of a command whose response does not show it.
fn next_step(command: &CtlCommand) -> Option<&'static str> {
    match command {
        CtlCommand::Store(StoreCommand::Set { .. } | StoreCommand::Label { .. }) => {
            Some("see the result with `troupe ctl stores`")
        }
        CtlCommand::Scatter { .. } => {
            Some("watch its progress with `troupe ctl scheduler show scatter-range`")
        }
        CtlCommand::Rule(RuleCommand::Set(rule)) if !rule.preview.dry_run => {
            Some("see whether the rule can be met with `troupe ctl rule check`")
        }
        _ => None,
    }
}

/// Fails if the command waited for an operator and the operator has not succeeded.
fn outcome(command: &CtlCommand, request: &ApiRequest, answer: &Value) -> Result<(), CliError> {
    let CtlCommand::Region(_) = command else { return Ok(()) };
    if !request.query.iter().any(|(name, _)| name == "wait") {
        return Ok(());
    }
    let reason = answer.get("reason").and_then(Value::as_str).unwrap_or("no reason given");
    match answer.get("state").and_then(Value::as_str) {
        Some("succeeded") => Ok(()),
        Some("running") => {
            let id = answer.get("id").map(|id| format!(" {id}")).unwrap_or_default();
            let message =
                format!("the change is still in progress: see `troupe ctl operators{id}`");
            Err(CliError::Undecided(message))
        }
        Some("unknown") => {
            Err(CliError::Undecided(format!("the outcome of the change is unknown: {reason}")))
        }
        Some(state) => Err(CliError::Failed(format!("the change failed ({state}): {reason}"))),
        None => Err(CliError::BadResponse("`state` is missing".to_owned())),
    }
}

#[cfg(test)]
mod tests;
