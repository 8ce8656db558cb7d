//! `troupe lease`: each command sends one documented request and prints the response.
use crate::api::{ApiRequest, curl_line, path_segment};
use crate::cli::{LeaseArgs, LeaseCommand};
use crate::kv::fetch;
use reqwest::Method;
use serde_json::{Value, json};
use troupe_terminal::CliError;
use troupe_terminal::cli::{ClientArgs, OutputFormat};
use troupe_terminal::output::{
    Cell, Column, column, print_cursor, print_list, print_object, write_line,
};

const LEASES: &[Column] = &[
    column("LEASE", "/lease", Cell::Plain),
    column("GRANTED MS", "/granted_ttl_ms", Cell::Plain),
    column("LEFT MS", "/ttl_ms", Cell::Plain),
];
const KEYS: &[Column] = &[column("KEY", "/key", Cell::Plain)];

/// Runs a `troupe lease` command.
pub async fn run(client: &ClientArgs, args: &LeaseArgs) -> Result<(), CliError> {
    let request = request(&args.command).with_timeout(client.timeout);
    if client.show_curl {
        return write_line(&curl_line(client, &request));
    }
    print(client.output, &args.command, &fetch(client, &request).await?)
}

/// Builds the request for `command`.
#[must_use]
pub fn request(command: &LeaseCommand) -> ApiRequest {
    let of = |method, id: &str, what: &str| {
        ApiRequest::new(method, format!("/v1/leases/{}{what}", path_segment(id)))
    };
    let page = |request: ApiRequest, limit: &Option<u64>, cursor: &Option<String>| {
        let limit = limit.map(|limit| limit.to_string());
        request.with_optional("limit", limit.as_deref()).with_optional("cursor", cursor.as_deref())
    };
    match command {
        LeaseCommand::Grant { ttl } => ApiRequest::post("/v1/leases", json!({ "ttl": ttl })),
        LeaseCommand::Keepalive { id } => of(Method::POST, id, "/keepalive"),
        LeaseCommand::Revoke { id } => of(Method::DELETE, id, ""),
        LeaseCommand::Get { id } => of(Method::GET, id, ""),
        LeaseCommand::Keys { id, limit, cursor } => {
            page(of(Method::GET, id, "/keys"), limit, cursor)
        }
        LeaseCommand::List { limit, cursor } => page(ApiRequest::get("/v1/leases"), limit, cursor),
    }
}

fn print(format: OutputFormat, command: &LeaseCommand, answer: &Value) -> Result<(), CliError> {
    let columns = match (command, format) {
        // Print only the id, so that `ID=$(troupe lease grant 30s)` works.
        (LeaseCommand::Grant { .. }, OutputFormat::Table) => {
            let id = answer.get("lease").and_then(Value::as_str);
            return write_line(
                id.ok_or_else(|| CliError::BadResponse("`lease` is missing".to_owned()))?,
            );
        }
        (LeaseCommand::List { .. }, _) => LEASES,
        (LeaseCommand::Keys { .. }, _) => KEYS,
        (
            LeaseCommand::Grant { .. }
            | LeaseCommand::Keepalive { .. }
            | LeaseCommand::Revoke { .. }
            | LeaseCommand::Get { .. },
            _,
        ) => return print_object(format, answer),
    };
    print_list(format, answer, columns)?;
    if format == OutputFormat::Table {
        print_cursor(answer);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
