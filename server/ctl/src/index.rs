//! `troupe index`: creates, lists and drops secondary indexes.
use crate::api::{ApiRequest, Body, Client, curl_line, path_segment};
use crate::cli::IndexCommand;
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;
use troupe_terminal::CliError;
use troupe_terminal::cli::ClientArgs;
use troupe_terminal::output::{Cell, Column, column, print_list, print_object, write_line};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const COLUMNS: &[Column] = &[
    column("NAME", "/name", Cell::Plain),
    column("PREFIX", "/prefix", Cell::Plain),
    column("FIELDS", "/fields", Cell::Plain),
    column("UNIQUE", "/unique", Cell::Plain),
    column("STATE", "/state", Cell::Plain),
    column("ROWS SO FAR", "/rows", Cell::Plain),
];

/// Runs a `troupe index` command.
pub async fn run(client: &ClientArgs, command: &IndexCommand) -> Result<(), CliError> {
    let request = request(command).with_timeout(client.timeout);
    if client.show_curl {
        return write_line(&curl_line(client, &request));
    }
    let connection = Client::new(client)?;
    let mut answer = connection.send(&request).await?.json()?;
    if let IndexCommand::Create { name, wait: true, .. } = command {
        let poll = named(Method::GET, name).with_timeout(client.timeout);
        while answer["state"] == "building" {
            tokio::time::sleep(POLL_INTERVAL).await;
            answer = connection.send(&poll).await?.json()?;
        }
        if answer["state"] == "failed" {
            return Err(build_failed(name, &answer["duplicate"]));
        }
    }
    match command {
        IndexCommand::List => print_list(client.output, &answer, COLUMNS),
        _ => print_object(client.output, &answer),
    }
}

fn build_failed(name: &str, duplicate: &Value) -> CliError {
    let (keys, value) = (&duplicate["keys"], duplicate["value"].as_str().unwrap_or_default());
    if keys[0] == keys[1] {
        return CliError::ComparisonFailed(format!(
            "index {name} was not built: two documents have the same value. They are in a strict home, so they \
             are not named here; find them with `troupe query --group-by`"
        ));
    }
    CliError::ComparisonFailed(format!(
        "index {name} was not built: keys {} and {} both have the value {}; change one, then create the index again",
        keys[0],
        keys[1],
        value.replace(char::is_control, " ")
    ))
}

fn request(command: &IndexCommand) -> ApiRequest {
    match command {
        IndexCommand::List => ApiRequest::get("/v1/indexes"),
        IndexCommand::Get { name } => named(Method::GET, name),
        IndexCommand::Create { name, prefix, fields, unique, .. } => {
            let mut body = json!({ "prefix": prefix, "fields": fields });
            // Older nodes reject the field.
            if *unique {
                body["unique"] = true.into();
            }
            named(Method::PUT, name).with_body(Body::Json(body))
        }
        IndexCommand::Drop { name } => named(Method::DELETE, name),
    }
}

fn named(method: Method, name: &str) -> ApiRequest {
    ApiRequest::new(method, format!("/v1/indexes/{}", path_segment(name)))
}
