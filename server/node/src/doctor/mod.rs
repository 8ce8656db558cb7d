//! `troupe doctor`: checks whether this machine is suitable for a node. Each check that finds a
//! problem also suggests a fix.
mod disk;
mod machine;

use crate::cli::{DoctorArgs, StartArgs};
use serde::Serialize;
use serde_json::json;
use std::process::ExitCode;
use troupe_config::Config;
use troupe_terminal::CliError;
use troupe_terminal::cli::OutputFormat;
use troupe_terminal::output::{print_list, stdout_in_colour, write_line};
use troupe_terminal::resources::Resources;

/// The severity of a check's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    Ok,
    /// A node will run, but not as well as it could.
    Warn,
    /// A node will not run, or may lose data.
    Fail,
}

/// The result of one check.
#[derive(Clone, Debug, Serialize)]
pub struct Check {
    /// What was checked.
    pub name: String,
    pub verdict: Verdict,
    /// The finding, including any measurements.
    pub found: String,
    /// The suggested fix.
    pub advice: Option<String>,
}

impl Check {
    fn ok(name: impl Into<String>, found: impl Into<String>) -> Self {
        Self { name: name.into(), verdict: Verdict::Ok, found: found.into(), advice: None }
    }

    fn warn(name: impl Into<String>, found: impl Into<String>, advice: impl Into<String>) -> Self {
        let advice = Some(advice.into());
        Self { name: name.into(), verdict: Verdict::Warn, found: found.into(), advice }
    }

    fn fail(name: impl Into<String>, found: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { verdict: Verdict::Fail, ..Self::warn(name, found, advice) }
    }
}

/// Returns the configuration that `troupe start` would use, in which a certificate implies the addresses.
fn config_of(args: &DoctorArgs) -> Result<Config, CliError> {
    let start =
        StartArgs { config: args.config.clone(), data: args.data.clone(), ..StartArgs::default() };
    let mut layers = crate::start::layers(&start, std::env::vars())?;
    layers.size_for(Resources::of_this_process().machine());
    Ok(layers.load()?.config)
}

/// Runs all checks and prints the results.
///
/// # Errors
/// Fails if the configuration cannot be loaded or the output cannot be written.
pub fn run(args: &DoctorArgs, format: OutputFormat) -> Result<ExitCode, CliError> {
    let checks = checks(&config_of(args)?);
    match format {
        OutputFormat::Table => checks.iter().try_for_each(print)?,
        OutputFormat::Json | OutputFormat::Ndjson | OutputFormat::Csv => {
            print_list(format, &json!({ "items": checks }), &[])?;
        }
    }
    let failed = checks.iter().any(|check| check.verdict == Verdict::Fail);
    Ok(if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Runs all checks for a node with this configuration.
#[must_use]
pub fn checks(config: &Config) -> Vec<Check> {
    let mut checks = vec![validity(config)];
    checks.push(machine::port("HTTP port", &config.node.http_address, "--http"));
    checks.push(machine::port("gRPC port", &config.node.grpc_address, "--grpc"));
    checks.push(machine::open_files());
    checks.push(match crate::boot::limits::check(config) {
        Ok(()) => Check::ok("connections", crate::boot::describe_connections(config)),
        Err(error) => Check::fail("limits", "too low to start", error.to_string()),
    });
    let resources = Resources::of_this_process();
    checks.push(machine::cores(resources.cores));
    checks.push(machine::memory(config, resources.memory));
    checks.push(Check::ok("threads", crate::boot::describe_threads(config)));
    checks.push(Check::ok("budgets", crate::boot::describe_budgets(config)));
    checks.push(machine::clock());
    for directory in &config.node.data {
        checks.extend(disk::checks(directory));
    }
    checks
}

fn validity(config: &Config) -> Check {
    match config.validate().and_then(|()| crate::boot::certificates(config)) {
        Ok(_) => Check::ok("configuration", "valid"),
        Err(error) => Check::fail("configuration", error.to_string(), "change these keys"),
    }
}

fn print(check: &Check) -> Result<(), CliError> {
    let (word, colour) = match check.verdict {
        Verdict::Ok => ("ok  ", 32),
        Verdict::Warn => ("warn", 33),
        Verdict::Fail => ("FAIL", 31),
    };
    let word = match stdout_in_colour() {
        true => format!("\x1b[{colour}m{word}\x1b[0m"),
        false => word.to_owned(),
    };
    write_line(&format!("{word}  {}: {}", check.name, check.found))?;
    match &check.advice {
        Some(advice) => write_line(&format!("      -> {advice}")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
