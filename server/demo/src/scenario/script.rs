//! Runs a script under its time limit and shows its steps as they happen.
use super::cluster::Cluster;
use super::find::Scenario;
use crate::sys::signal_group;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::{Child, Command};
use troupe_terminal::CliError;
use troupe_terminal::output::write_line;

/// How long to keep reading output after the script exits.
const OUTPUT_GRACE: Duration = Duration::from_secs(2);

/// Kills the script's process group on drop, including when a signal cancels the run.
struct Group(u32);

impl Drop for Group {
    fn drop(&mut self) {
        signal_group(self.0, libc::SIGKILL);
    }
}

pub(super) async fn run(
    scenario: &Scenario,
    cluster: &Cluster,
    (folder, lib): (&Path, &Path),
    prefix: &str,
) -> Result<(), CliError> {
    let failed = |source| CliError::io("cannot run the script", source);
    let scratch = folder.join("scratch");
    fs::create_dir_all(&scratch).map_err(failed)?;
    let mut log = File::create(folder.join("script.log")).map_err(failed)?;
    let mut script = spawn(scenario, cluster, &scratch, lib).map_err(failed)?;
    let group = Group(script.id().unwrap_or_default());
    let output = script.stdout.take().expect("invariant: stdout is piped");

    let shown = show(output, prefix, &mut log);
    let ended = tokio::time::timeout(scenario.header.timeout, async {
        let mut shown = std::pin::pin!(shown);
        // A node restarted in the background may keep the pipe open after the script exits.
        tokio::select! {
            result = &mut shown => result?,
            status = script.wait() => {
                let status = status.map_err(failed)?;
                let _ = tokio::time::timeout(OUTPUT_GRACE, shown).await;
                return Ok(status);
            }
        }
        script.wait().await.map_err(failed)
    })
    .await;
    drop(group);
    match ended {
        Err(_) => {
            let limit = scenario.header.timeout.as_secs();
            Err(CliError::TimedOut(format!("timed out after {limit} s")))
        }
        Ok(status) => match status? {
            status if status.success() => Ok(()),
            status => Err(CliError::Failed(format!("the script failed ({status})"))),
        },
    }
}

fn spawn(
    scenario: &Scenario,
    cluster: &Cluster,
    scratch: &Path,
    lib: &Path,
) -> std::io::Result<Child> {
    let urls = cluster.urls();
    let mut command = Command::new("bash");
    #[cfg(target_os = "linux")]
    crate::sys::die_with_parent(command.as_std_mut());
    command
        // Merge stderr into stdout to keep steps and messages in order.
        .arg("-c")
        .arg("exec bash \"$0\" 2>&1")
        .arg(&scenario.path)
        .env_remove("TROUPE_CONFIG")
        .env_remove("TROUPE_TOKEN")
        .env_remove("TROUPE_JOIN_TOKEN")
        .env("TROUPE_CERTS", cluster.certs.clone().unwrap_or_default())
        .env("TROUPE_URL", urls.first().map_or("", String::as_str))
        .env("TROUPE_URLS", urls.join(" "))
        .env("TROUPE_CONTROL", &cluster.control)
        .env("TROUPE_BIN", &cluster.program)
        .env("TROUPE_LIB", lib)
        .env("TROUPE_SCRATCH", scratch)
        .current_dir(scratch)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .process_group(0)
        .spawn()
}

async fn show(
    output: impl AsyncRead + Unpin,
    prefix: &str,
    log: &mut File,
) -> Result<(), CliError> {
    let mut lines = BufReader::new(output).split(b'\n');
    let failed = |source| CliError::io("cannot read the script's output", source);
    while let Some(line) = lines.next_segment().await.map_err(failed)? {
        let line = String::from_utf8_lossy(&line);
        write_line(&format!("{prefix}{line}"))?;
        writeln!(log, "{line}").map_err(failed)?;
    }
    Ok(())
}
