//! What all programs in the `troupe` binary share. It knows no actors and no storage.
//!
//! | module | subject |
//! |---|---|
//! | [`cli`] | arguments that several programs take |
//! | [`output`] | tables, JSON, progress, questions |
//! | [`CliError`], [`problem`] | why a command failed; the errors that a server returns, with advice |
//! | [`exit`] | exit codes, decided in one place |
//! | [`settings`], [`address`] | configuration files and variables; default ports |
//! | [`clock`], [`resources`] | this machine's time, cores and memory |
//!
//! Data goes to stdout; progress and diagnostics go to stderr.
pub mod address;
pub mod cli;
pub mod clock;
mod error;
pub mod exit;
pub mod output;
pub mod problem;
pub mod resources;
pub mod settings;

pub use error::CliError;
