//! Starts an echo server in a separate process, to measure the load generator itself.
use super::{Guard, Servers};
use crate::client::Protocol;
use crate::options::TargetName;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use troupe_terminal::CliError;

/// The server process, which is killed on drop.
pub(super) struct Echo {
    _child: Child,
}

pub(super) async fn start(
    name: TargetName,
    protocol: Protocol,
    value_bytes: usize,
) -> Result<Servers, CliError> {
    let failed = |source| CliError::io("cannot start the echo server", source);
    let program = std::env::current_exe().map_err(failed)?;
    let spoken = if protocol == Protocol::Http { "http" } else { "grpc" };
    let mut child = Command::new(program)
        .args(["echo", "--protocol", spoken, "--value-bytes", &value_bytes.to_string()])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(failed)?;
    let output = child.stdout.take().expect("invariant: stdout is piped");
    let mut address = String::new();
    BufReader::new(output).read_line(&mut address).await.map_err(failed)?;
    let address = address.trim().to_owned();
    if address.is_empty() {
        return Err(CliError::Failed("the echo server exited".to_owned()));
    }
    Ok(Servers {
        name,
        protocol,
        addresses: vec![address],
        pids: child.id().into_iter().collect(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        syncs: &[],
        disk: None,
        guard: Guard::Echo(Echo { _child: child }),
    })
}
