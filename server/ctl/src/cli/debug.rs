//! Arguments of `troupe debug`.
use clap::Subcommand;
use std::path::PathBuf;

/// The subcommands of `troupe debug`.
#[derive(Debug, Subcommand)]
pub enum DebugCommand {
    /// Collect what a bug report needs from all nodes, without keys, values or secrets
    ///
    /// The archive holds versions, settings, problems, Stores, jobs, metrics and their history, actors,
    /// recent logs and slow traces. It does hold the addresses of nodes, paths, and the names of jobs and
    /// users. The command exits with 6 if it wrote the archive without some parts.
    Bundle {
        /// Where to write the archive; the file must not exist
        #[arg(default_value = "troupe-bundle.tar.gz")]
        file: PathBuf,
    },
    /// Save an actor's last inputs to a file in its node's data directory
    Record {
        /// Id of the actor, from `troupe ctl actors`
        actor: u64,
        /// Id of the actor's node [default: the node at --url]
        #[arg(long)]
        node: Option<u64>,
    },
    /// Repeat a recording step by step, and print what changes
    ///
    /// A node saves a recording in `recordings/` in its data directory when an actor crashes or is
    /// quarantined. This command needs no running node. It exits with 1 if the replay panics, or
    /// departs from the recording.
    Replay {
        /// Path of the recording
        file: PathBuf,
        /// Print inputs and outputs with their keys and values; Raft entries over 1 KiB appear as zeros
        #[arg(long)]
        show_data: bool,
    },
    /// Show where the node at --url spends CPU time, or where its memory grows
    Profile {
        /// What to sample
        #[arg(value_parser = ["cpu", "heap"])]
        kind: String,
        /// Sample for this long, up to 60
        #[arg(long, default_value_t = 10)]
        seconds: u64,
        /// Print every stack in the folded format, which flame graph tools read
        #[arg(long)]
        folded: bool,
    },
}
