//! Commands and flags that have been replaced, but that scripts may still use. Help, manual pages and
//! completions leave them out.
use crate::CliError;
use crate::cli::Cli;
use crate::output::write_stdout;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, CommandFactory, value_parser};
use std::ffi::OsString;
use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};

const BENCH: &str = "troupe-bench";

/// Returns the whole command line, with its aliases.
pub(crate) fn command() -> Command {
    let switch =
        |name: &'static str| Arg::new(name).long(name).action(ArgAction::SetTrue).hide(true);
    let init = |init: Command| {
        let file = Arg::new("file").value_parser(value_parser!(PathBuf)).hide(true);
        init.args(
            [file, switch("force")].map(|arg| arg.conflicts_with_all(["host", "data", "out"])),
        )
    };
    let traces = |traces: Command| {
        traces
            .arg(switch("mermaid").requires("id").conflicts_with("format"))
            .mut_arg("format", |format| format.default_value_if("mermaid", "true", "mermaid"))
    };
    let rest = Arg::new("rest").num_args(0..).trailing_var_arg(true).allow_hyphen_values(true);
    let bench = Command::new("bench").arg(rest.value_parser(value_parser!(OsString)));
    Cli::command()
        .mut_subcommand("init", init)
        .mut_subcommand("ctl", |ctl| ctl.mut_subcommand("traces", traces))
        .subcommand(bench.disable_help_flag(true).hide(true))
}

/// Runs the command if [`Cli`] has no equivalent for it.
pub(crate) fn run(matches: &ArgMatches) -> Option<Result<(), CliError>> {
    match matches.subcommand()? {
        ("bench", args) => Some(Err(become_bench(args))),
        ("init", args) => {
            let force = args.get_flag("force");
            let file = args.get_one::<PathBuf>("file").map(PathBuf::as_path);
            Some(write_sample(file.or(force.then_some(Path::new("troupe.toml")))?, force))
        }
        _ => None,
    }
}

fn write_sample(path: &Path, force: bool) -> Result<(), CliError> {
    let sample = troupe_config::sample::sample();
    if path == Path::new("-") {
        return write_stdout(sample.as_bytes());
    }
    let name = path.display();
    let file =
        OpenOptions::new().write(true).create(true).truncate(true).create_new(!force).open(path);
    file.and_then(|mut file| file.write_all(sample.as_bytes())).map_err(|source| {
        CliError::io(format!("cannot write {name} (an existing file needs --force)"), source)
    })?;
    eprintln!(
        "troupe: wrote a sample configuration to {name}; use it with `troupe start --config {name}`"
    );
    Ok(())
}

/// Replaces this process with the benchmark program next to it, or in `PATH`. Returns only on failure.
fn become_bench(args: &ArgMatches) -> CliError {
    let sibling = std::env::current_exe().ok().map(|own| own.with_file_name(BENCH));
    let program = sibling.filter(|path| path.exists()).unwrap_or_else(|| BENCH.into());
    let mut bench = std::process::Command::new(program);
    let given = |id: &str| {
        let is_given = args.value_source(id) == Some(ValueSource::CommandLine);
        args.get_raw(id).filter(|_| is_given).and_then(|mut values| values.next())
    };
    if let Some(format) = given("output") {
        bench.arg("--output").arg(format);
    }
    bench.envs(given("urls").map(|url| ("TROUPE_URL", url)));
    let source = bench.args(args.get_raw("rest").into_iter().flatten()).exec();
    CliError::io(
        format!("cannot run {BENCH} (`cargo build --workspace --bin {BENCH}` builds it)"),
        source,
    )
}
