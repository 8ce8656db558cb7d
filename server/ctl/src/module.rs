//! `troupe module`: each command sends one documented request and prints the response.
use crate::api::{ApiRequest, Body, curl_line, path_segment};
use crate::cli::{ModuleArgs, ModuleCommand};
use crate::kv::fetch;
use reqwest::Method;
use std::path::Path;
use troupe_terminal::CliError;
use troupe_terminal::cli::ClientArgs;
use troupe_terminal::output::{Cell, Column, column, print_list, print_object, write_line};

const MODULES: &[Column] = &[
    column("NAME", "/name", Cell::Plain),
    column("SIZE", "/size", Cell::Bytes),
    column("DIGEST", "/digest", Cell::Plain),
    column("FUNCTIONS", "/functions", Cell::Plain),
];

/// Runs a `troupe module` command.
pub async fn run(client: &ClientArgs, args: &ModuleArgs) -> Result<(), CliError> {
    let request = request(&args.command).with_timeout(client.timeout);
    if client.show_curl {
        return write_line(&curl_line(client, &request));
    }
    let answer = fetch(client, &request).await?;
    if matches!(args.command, ModuleCommand::List) {
        print_list(client.output, &answer, MODULES)
    } else {
        print_object(client.output, &answer)
    }
}

fn request(command: &ModuleCommand) -> ApiRequest {
    let of = |method, name| ApiRequest::new(method, format!("/v1/modules/{}", path_segment(name)));
    match command {
        ModuleCommand::List => ApiRequest::get("/v1/modules"),
        ModuleCommand::Get { name } => of(Method::GET, name),
        ModuleCommand::Put { name, file, digest } => {
            let body = if file == Path::new("-") { Body::Stdin } else { Body::File(file.clone()) };
            of(Method::PUT, name).with_optional("digest", digest.as_deref()).with_body(body)
        }
        ModuleCommand::Delete { name } => of(Method::DELETE, name),
    }
}
