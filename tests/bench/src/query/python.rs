//! Runs `contenders.py`, which describes the protocol. One process serves all rounds, so starting it
//! and loading its tables are not measured.
use super::{Answer, Contender, orders};
use serde::de::DeserializeOwned;
use serde_json::json;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, BufWriter, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use troupe_terminal::CliError;

/// The script's process. Killed on drop.
pub struct Python {
    child: Child,
    input: BufWriter<ChildStdin>,
    output: Lines<BufReader<ChildStdout>>,
}

impl Python {
    /// Starts the script, which will send its scans to `address`.
    pub fn start(interpreter: &Path, address: &str) -> Result<Self, CliError> {
        let mut child = Command::new(interpreter)
            .args(["-c", include_str!("contenders.py"), address])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|source| CliError::io("cannot start Python (see --python)", source))?;
        let pipes = child.stdin.take().zip(child.stdout.take());
        let (input, output) = pipes.expect("invariant: both streams are piped");
        Ok(Self { child, input: BufWriter::new(input), output: BufReader::new(output).lines() })
    }

    /// Returns the process id.
    pub fn pid(&self) -> u32 {
        self.child.id().expect("invariant: the process has not been awaited")
    }

    /// Loads the first `count` orders. Returns the available contenders and their versions.
    pub async fn load(&mut self, count: u32) -> Result<BTreeMap<Contender, String>, CliError> {
        self.exchange((0..count).map(orders::document).chain([String::new()])).await.map_err(failed)
    }

    /// Computes the aggregate with one of the script's contenders.
    pub async fn ask(&mut self, contender: Contender) -> Result<Answer, CliError> {
        self.exchange([json!(contender).to_string()]).await.map_err(failed)
    }

    async fn exchange<T: DeserializeOwned>(
        &mut self,
        lines: impl IntoIterator<Item = String>,
    ) -> io::Result<T> {
        for line in lines {
            self.input.write_all((line + "\n").as_bytes()).await?;
        }
        self.input.flush().await?;
        let reply = self.output.next_line().await?.ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(serde_json::from_str(&reply)?)
    }
}

fn failed(source: io::Error) -> CliError {
    CliError::io("the Python script failed", source)
}
