//! `troupe debug`: bundles, recordings and profiles.
mod bundle;

use crate::api::{ApiRequest, Client, curl_line};
use crate::cli::DebugCommand;
use reqwest::Method;
use std::path::Path;
use troupe_terminal::CliError;
use troupe_terminal::cli::ClientArgs;
use troupe_terminal::output::{print_object, write_line, write_stdout};

/// Runs a `troupe debug` command. The caller supplies `replay`, which needs the code of a replica.
pub async fn run(
    client: &ClientArgs,
    command: &DebugCommand,
    replay: impl FnOnce(&Path, bool) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let post = |path| ApiRequest::new(Method::POST, path).with_timeout(client.timeout);
    let request = match command {
        DebugCommand::Bundle { file } => return bundle::run(client, file).await,
        DebugCommand::Replay { file, show_data } => return replay(file, *show_data),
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
