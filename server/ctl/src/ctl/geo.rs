//! `troupe ctl home`, `geo` and `what-if`: their requests, and how their responses are shown.
use super::request::key_json;
use crate::api::{ApiRequest, Body};
use crate::cli::HomeCommand;
use crate::kv::fetch;
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;
use troupe_terminal::CliError;
use troupe_terminal::cli::{ClientArgs, OutputFormat};
use troupe_terminal::output::{Cell, Column, cell, column, print_object, table, write_stdout};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) const HOMES: &[Column] = &[
    column("ID", "/id", Cell::Plain),
    column("KEYSPACE", "/keyspace", Cell::Plain),
    column("PREFIX", "/prefix", Cell::Plain),
    column("IN", "/in", Cell::Plain),
    column("SURVIVES", "/survive", Cell::Plain),
    column("STRICT", "/strict", Cell::Plain),
    column("TIMESTAMPS", "/timestamps", Cell::Plain),
    column("STATE", "/state", Cell::Plain),
    column("MISPLACED", "/misplaced", Cell::Plain),
];

const SITES: &[Column] = &[
    column("REGION", "/name", Cell::Plain),
    column("NODES", "/nodes", Cell::Plain),
    column("SILENT", "/silent", Cell::Plain),
    column("REPLICAS", "/replicas", Cell::Plain),
    column("LEADERS", "/leaders", Cell::Plain),
    column("LEADS PD", "/leads_pd", Cell::Plain),
];

const LINKS: &[Column] = &[
    column("FROM", "/from", Cell::Plain),
    column("TO", "/to", Cell::Plain),
    column("ROUND TRIP MS", "/round_trip_ms", Cell::Plain),
];

const HARM: &[Column] = &[
    column("DATA", "/name", Cell::Plain),
    column("REGIONS", "/regions", Cell::Plain),
    column("PAUSED", "/paused", Cell::Plain),
    column("STOPPED", "/stopped", Cell::Plain),
    column("AT RISK", "/at_risk", Cell::Plain),
    column("LOST", "/lost", Cell::Plain),
];

pub(super) fn home(command: &HomeCommand) -> ApiRequest {
    match command {
        HomeCommand::List => ApiRequest::get("/v1/homes"),
        HomeCommand::Set { keys, regions, survive, strict, no_strict, timestamps, .. } => {
            let strict = (*strict || *no_strict).then_some(strict);
            let prefix = key_json(&keys.prefix, keys.hex);
            let body = json!({
                "prefix": prefix, "in": regions, "survive": survive, "strict": strict, "timestamps": timestamps,
            });
            ApiRequest::new(Method::PUT, "/v1/homes")
                .with_body(Body::Json(body))
                .with_optional("keyspace", keys.keyspace)
        }
        HomeCommand::Remove { keys } => ApiRequest::new(Method::DELETE, "/v1/homes")
            .with_query("prefix", &keys.prefix)
            .with_optional("kenc", keys.hex.then_some("hex"))
            .with_optional("keyspace", keys.keyspace),
    }
}

/// Sets a home, and shows it once it is in place or `wait` is over.
pub(super) async fn set(
    client: &ClientArgs,
    request: &ApiRequest,
    wait: Duration,
) -> Result<(), CliError> {
    let (began, mut home) = (Instant::now(), fetch(client, request).await?);
    while home["state"] != "in_place" && began.elapsed() < wait {
        tokio::time::sleep(POLL_INTERVAL).await;
        // The home has been set, and PD's leader may be on its way there.
        let Ok(all) = fetch(client, &ApiRequest::get("/v1/homes")).await else { continue };
        let found = rows(&all["items"]).iter().find(|it| it["id"] == home["id"]);
        home = found
            .cloned()
            .ok_or_else(|| CliError::Failed("the home has been removed again".to_owned()))?;
    }
    let moving =
        "the home is set, but its data is still moving; follow it with `troupe ctl home list`";
    let outcome = if home["state"] == "in_place" {
        Ok(())
    } else {
        Err(CliError::Undecided(moving.to_owned()))
    };
    let printed = match client.output {
        OutputFormat::Table => write_stdout(table(HOMES, &[home]).as_bytes()),
        format => print_object(format, &home),
    };
    outcome.and(printed)
}

fn rows(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn regions(answer: &Value) -> String {
    match (rows(&answer["sites"]), rows(&answer["links"])) {
        ([], _) => {
            "no node has the label `region`; start each with --label region=NAME\n".to_owned()
        }
        (sites, []) => table(SITES, sites),
        (sites, links) => format!("{}\n{}", table(SITES, sites), table(LINKS, links)),
    }
}

pub(super) fn loss(answer: &Value) -> String {
    let named = |item: &Value| {
        let name = match (item.get("prefix"), item.get("keyspace"), item.get("rule")) {
            (Some(prefix), None, _) => format!("home {}", cell(prefix)),
            (Some(prefix), Some(id), _) if prefix == "" => format!("home of keyspace {id}"),
            (Some(prefix), Some(id), _) => format!("home {} in keyspace {id}", cell(prefix)),
            (None, _, Some(rule)) => format!("rule {}", cell(rule)),
            (None, _, None) => "Placement Driver".to_owned(),
        };
        let mut item = item.clone();
        item["name"] = name.into();
        item
    };
    let effect = if answer["stops_transactions"] == true {
        "All transactions would stop, because the Placement Driver would have no majority."
    } else if answer["survives"] == true {
        "Everything would go on after a pause of some seconds."
    } else {
        "The stopped Regions would be unavailable until those nodes return."
    };
    let risk = if answer["may_lose_data"] == true {
        "If the nodes never return, the Regions at risk may lose their latest writes, and the lost ones need a backup."
    } else {
        "No acknowledged write would be lost."
    };
    let items = Vec::from_iter(rows(&answer["items"]).iter().map(named));
    format!("{}\n{effect}\n{risk}\n", table(HARM, &items))
}
