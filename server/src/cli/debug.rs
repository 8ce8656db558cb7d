//! Arguments of `troupe debug`.
use clap::Subcommand;
use std::path::PathBuf;

/// The subcommands of `troupe debug`.
#[derive(Debug, Subcommand)]
pub enum DebugCommand {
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
