//! `troupe debug`: bundles, recordings and profiles.
mod bundle;
pub mod replay;

use crate::api::{ApiRequest, Client, curl_line};
use crate::cli::{ClientArgs, DebugCommand};
use crate::error::CliError;
use crate::output::{print_object, write_line, write_stdout};
use reqwest::Method;

/// Runs a `troupe debug` command.
pub async fn run(client: &ClientArgs, command: &DebugCommand) -> Result<(), CliError> {
    let post = |path| ApiRequest::new(Method::POST, path).with_timeout(client.timeout);
    let request = match command {
        DebugCommand::Bundle { file } => return bundle::run(client, file).await,
        DebugCommand::Replay { file, show_data } => return replay::run(file, *show_data),
        DebugCommand::Record { actor, node } => {
            post(format!("/v1/actors/{actor}/recording")).with_optional("node", *node)
        }
        DebugCommand::Profile { kind, seconds, folded } => post(format!("/v1/profile/{kind}"))
            .with_query("seconds", seconds)
            .with_optional("format", folded.then_some("folded")),
    };
    if client.show_curl {
        return write_line(&curl_line(client, &request));
    }
    let reply = Client::new(client)?.send(&request).await?;
    if matches!(command, DebugCommand::Profile { .. }) {
        return write_stdout(&reply.body);
    }
    let recording = reply.json()?;
    if recording["replayable"] == false {
        eprintln!(
            "only a Region replica that is awake can be replayed; this file lists the actor's inputs"
        );
    }
    print_object(client.output, &recording)
}
