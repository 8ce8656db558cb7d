//! The `troupe` binary: parses the command line, and passes each command to one of four programs.
//!
//! | directory | program |
//! |---|---|
//! | `node/` ([`troupe_node`]) | a node, and the commands that set one up |
//! | `ctl/` ([`troupe_ctl`]) | the client of a running cluster |
//! | `repair/` ([`troupe_repair`]) | the commands that work on the files of a stopped node |
//! | `demo/` ([`troupe_demo`]) | the demo and the scenario runner |
//! | `terminal/` ([`troupe_terminal`]) | what they share: errors, exit codes and output |
//!
//! [`cli`] lists the commands, and `aliases` keeps replaced commands and flags working. This crate
//! also re-exports the programs' modules.
mod aliases;
pub mod cli;
pub mod debug;

pub use troupe_ctl::{api, auth, ctl, index, job, kv, lease, module, query, top, txn};
pub use troupe_demo::{demo, scenario};
pub use troupe_node::{boot, doctor, logs, node, profile, start};
pub use troupe_repair::{migrate, offline, recover};
pub use troupe_terminal::{CliError, clock, exit, output};

use clap::{CommandFactory, FromArgMatches};
use cli::{Cli, Command, KvArgs, KvCommand, OutputFormat};
use std::path::Path;
use std::process::ExitCode;
use troupe_node::{certs, sys};
use troupe_repair::clone;

/// Parses the command line and runs the command.
pub fn main() -> ExitCode {
    profile::keep_freed_memory();
    let matches = aliases::command().get_matches();
    if let Some(outcome) = aliases::run(&matches) {
        return outcome.map_or_else(|error| error.report("troupe"), |()| ExitCode::SUCCESS);
    }
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    run(Cli { client: cli.client.complete(), ..cli }).unwrap_or_else(|error| error.report("troupe"))
}

fn run(cli: Cli) -> Result<ExitCode, CliError> {
    let has_csv = matches!(
        cli.command,
        Command::Query(_) | Command::Kv(KvArgs { command: KvCommand::Export(_), .. })
    );
    if cli.client.output == OutputFormat::Csv && !has_csv {
        return Err(CliError::Usage("-o csv works with `query` and `kv export` only".to_owned()));
    }
    match cli.command {
        Command::Start(args) => start::run(&args),
        Command::Demo(args) => demo::run_command(args),
        Command::Init(args) => privately(|| certs::init(&args)),
        Command::Clone(args) => privately(|| clone::run(&args)),
        Command::Cert(command) => privately(|| certs::run(&cli.client, &command)),
        Command::JoinToken(args) => in_runtime(auth::join_token(&cli.client, &args)),
        Command::Auth(command) => in_runtime(auth::run(&cli.client, &command)),
        Command::SampleConfig => output::write_stdout(troupe_config::sample::sample().as_bytes())
            .map(|()| ExitCode::SUCCESS),
        Command::Kv(args) => in_runtime(kv::run(&cli.client, &args)),
        Command::Query(args) => in_runtime(query::run(&cli.client, &args)),
        Command::Index(command) => in_runtime(index::run(&cli.client, &command)),
        Command::Jobs(command) => in_runtime(job::run(&cli.client, &command)),
        Command::Module(args) => in_runtime(module::run(&cli.client, &args)),
        Command::Txn(args) => in_runtime(txn::run(&cli.client, &args)),
        Command::Lease(args) => in_runtime(lease::run(&cli.client, &args)),
        Command::Ctl(args) => in_runtime(ctl::run(&cli.client, &args)),
        Command::Recover(args) => privately(|| {
            recover::run(&cli.client, &args, |args| {
                in_runtime(ctl::give_up::run(&cli.client, args)).map(drop)
            })
        }),
        Command::Top(args) => in_runtime(top::run(&cli.client, &args)),
        Command::Debug(command) => in_runtime(debug::run(&cli.client, &command)),
        Command::Data(command) => privately(|| offline::run(&command, cli.client.output)),
        Command::Migrate(args) => privately(|| migrate::run(&args)),
        Command::Scenario(args) => scenario::run(&args),
        Command::Doctor(args) => doctor::run(&args, cli.client.output),
        Command::Completions { shell } => completions(shell).map(|()| ExitCode::SUCCESS),
        Command::ManPages { directory } => man_pages(&directory).map(|()| ExitCode::SUCCESS),
    }
}

fn privately(write_files: impl FnOnce() -> Result<(), CliError>) -> Result<ExitCode, CliError> {
    sys::create_private_files();
    write_files().map(|()| ExitCode::SUCCESS)
}

fn in_runtime(work: impl Future<Output = Result<(), CliError>>) -> Result<ExitCode, CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|source| CliError::io("cannot start", source))?;
    let outcome = runtime.block_on(work);
    runtime.shutdown_background();
    outcome.map(|()| ExitCode::SUCCESS)
}

fn completions(shell: clap_complete::Shell) -> Result<(), CliError> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "troupe", &mut script);
    output::write_stdout(&script)
}

fn man_pages(directory: &Path) -> Result<(), CliError> {
    std::fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), directory))
        .map_err(|source| CliError::io(format!("cannot write to {}", directory.display()), source))
}
