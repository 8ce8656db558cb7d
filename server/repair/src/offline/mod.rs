//! `troupe data`, and access to the data directory of a stopped node for other commands.
//!
//! ```text
//! directory ─► shadow in TMPDIR ─► replay of the Raft log ─► inspect, verify, export
//! ```
//! | file | subject |
//! |---|---|
//! | `stopped.rs`, `replay.rs` | opens a directory or its shadow; applies the logs |
//! | `rows.rs` | scans around damage, and names keys |
//! | `latest.rs` | the latest value of each key, locked or not |
//! | `inspect.rs`, `verify.rs`, `export.rs` | the commands |
mod export;
mod inspect;
mod latest;
mod replay;
mod rows;
pub(crate) mod stopped;
mod verify;

pub(crate) use replay::BATCH_BYTES;
pub use replay::{Replayed, replay_until};
pub use stopped::{Access, Stopped};

use crate::cli::DataCommand;
use std::path::Path;
use troupe_storage::error::with_causes;
use troupe_terminal::CliError;
use troupe_terminal::cli::OutputFormat;
use troupe_types::LogIndex;

/// Findings beyond this number are only counted.
const MAX_LISTED: usize = 1000;

/// Runs a `troupe data` command.
pub fn run(command: &DataCommand, format: OutputFormat) -> Result<(), CliError> {
    warn_of_full_disks();
    // A node aborts when it meets a damaged row. Here, that only ends the replay of one Region.
    troupe_storage::failure::intercept_abort(|reason| eprintln!("cannot replay: {reason}"));
    match command {
        DataCommand::Inspect { data } => inspect::run(data, format),
        DataCommand::Verify { data } => verify::run(data, format),
        DataCommand::Export(args) => export::run(args, format),
    }
}

/// The engine waits while its disk is full, and says so only in the log.
pub(crate) fn warn_of_full_disks() {
    let log = tracing_subscriber::fmt().with_env_filter("troupe_storage::engine=warn");
    let _ = log.with_writer(std::io::stderr).with_ansi(false).try_init();
}

/// Opens what is readable in `folder`, and applies all of its logs: the last acknowledged write to a
/// Region is usually beyond the stored commit index.
fn open_replayed(folder: &Path) -> Result<(Stopped, Replayed, Findings), CliError> {
    let stopped = Stopped::open(folder, Access::Salvage)?;
    let mut problems = Findings::default();
    stopped.damage.iter().for_each(|damage| problems.add(damage.clone()));
    let replayed = replay_until(&stopped.data(), &|_| LogIndex(u64::MAX)).unwrap_or_else(|error| {
        problems.add(format!("the Raft log cannot be replayed in TMPDIR: {}", with_causes(&error)));
        Replayed::default()
    });
    for (region, why) in &replayed.stuck {
        problems.add(format!("Region {region} may lack writes: {why}"));
    }
    Ok((stopped, replayed, problems))
}

/// A list of messages, of bounded size.
#[derive(Debug, Default)]
struct Findings {
    listed: Vec<String>,
    count: usize,
}

impl Findings {
    fn add(&mut self, finding: String) {
        self.count += 1;
        self.listed.extend((self.count <= MAX_LISTED).then_some(finding));
    }

    fn print(&self, label: &str) {
        self.listed.iter().for_each(|finding| eprintln!("{label}: {finding}"));
        if self.count > MAX_LISTED {
            eprintln!("{label}: and {} more", self.count - MAX_LISTED);
        }
    }
}

#[cfg(test)]
mod tests;
