//! `troupe ctl node can-stop`: asks until the answer is yes or the wait is over, and turns it into an exit code.
use crate::api::ApiRequest;
use crate::kv::fetch;
use serde_json::Value;
use std::time::Duration;
use tokio::time::Instant;
use troupe_terminal::CliError;
use troupe_terminal::cli::{ClientArgs, OutputFormat};
use troupe_terminal::exit::Exit;
use troupe_terminal::output::{cell, print_object, write_line};

const MIN_PAUSE: Duration = Duration::from_secs(1);

/// The waiting is done here, because it may outlast any request, and the node that is asked may be restarting.
pub(super) async fn run(
    client: &ClientArgs,
    request: &ApiRequest,
    wait: Duration,
) -> Result<(), CliError> {
    let (began, mut has_explained) = (Instant::now(), false);
    let answer = loop {
        let asked = Instant::now();
        let answer = fetch(client, request).await.map_err(explain_old_node);
        let left = wait.saturating_sub(began.elapsed());
        let why = match &answer {
            Ok(answer) if answer["can_stop"] == false => reasons(answer).into_iter().next(),
            Err(error) if error.exit() == Exit::Unavailable => Some(error.to_string()),
            Ok(_) | Err(_) => None,
        };
        let Some(why) = why.filter(|_| !left.is_zero()) else { break answer? };
        if !std::mem::replace(&mut has_explained, true) {
            eprintln!("waiting: {why}");
        }
        tokio::time::sleep((asked.elapsed() * 2).max(MIN_PAUSE).min(left)).await;
    };
    let node = cell(&answer["node"]);
    let outcome = match answer["verdict"].as_str() {
        Some("yes") => Ok(()),
        Some("no") => Err(CliError::Failed(format!("node {node} is still needed"))),
        Some(_) => Err(CliError::Partial(format!("cannot tell whether node {node} can stop"))),
        None => return Err(CliError::BadResponse("`verdict` is missing".to_owned())),
    };
    let printed = match client.output {
        OutputFormat::Table if outcome.is_ok() => write_line(&format!("node {node} can stop")),
        OutputFormat::Table => write_line(&reasons(&answer).join("\n")),
        format => print_object(format, &answer),
    };
    // A closed pipe counts as success, which must not hide a "no".
    outcome.and(printed)
}

/// An older node's "not found" would read as if the node in question did not exist.
fn explain_old_node(error: CliError) -> CliError {
    match error.exit() == Exit::NotFound && error.to_string().contains("no resource exists") {
        true => CliError::Partial(
            "the node at --url is too old to tell; ask an upgraded node".to_owned(),
        ),
        false => error,
    }
}

fn reasons(answer: &Value) -> Vec<String> {
    let reasons = answer["reasons"].as_array().into_iter().flatten().map(|it| &it["text"]);
    reasons.chain(answer.get("unchecked")).map(cell).collect()
}
