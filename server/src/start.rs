//! `troupe start`: loads and validates the configuration, sets up logging and runs a node.
use crate::boot::BootConfig;
use crate::cli::StartArgs;
use crate::error::CliError;
use crate::{boot, logs};
use std::path::Path;
use std::process::ExitCode;
use troupe_config::{Config, Layers};

/// Runs a node until it receives a stop signal.
///
/// # Errors
/// Fails if the configuration is invalid or logging cannot be set up.
pub fn run(args: &StartArgs) -> Result<ExitCode, CliError> {
    let boot = BootConfig::load(layers(args, std::env::vars())?)?;
    if args.check_config {
        eprintln!("troupe: the configuration is valid");
        return Ok(ExitCode::SUCCESS);
    }
    crate::sys::create_private_files();
    logs::init(&boot.config.log)?;
    if boot.config.node.insecure {
        tracing::warn!("insecure: anyone who can reach this node can read and write all data");
    }
    Ok(boot::run(boot))
}

/// Reads the node's own layers: defaults, the fast clock, file, environment, flags.
///
/// # Errors
/// Fails if a layer is invalid.
pub fn layers(
    args: &StartArgs,
    environment: impl IntoIterator<Item = (String, String)>,
) -> Result<Layers, CliError> {
    let mut layers = Layers::new();
    if args.fast_clock {
        layers.profile("--fast-clock", &Config::default().fast_clock());
    }
    file_and_environment(&mut layers, args.config.as_deref(), environment)?;
    flags(&mut layers, args)?;
    Ok(layers)
}

/// Applies the file and environment layers, which all commands that read a configuration share.
///
/// # Errors
/// Fails if the file cannot be read or a layer is invalid.
pub fn file_and_environment(
    layers: &mut Layers,
    file: Option<&Path>,
    environment: impl IntoIterator<Item = (String, String)>,
) -> Result<(), CliError> {
    if let Some(path) = file {
        layers.read_file(path)?;
    }
    Ok(layers.environment(environment)?)
}

fn flags(layers: &mut Layers, args: &StartArgs) -> Result<(), CliError> {
    let certs = args.certs.as_ref().map(|path| path.display().to_string());
    let single = [
        ("--certs", "node.certs", &certs),
        ("--http", "node.http-address", &args.http),
        ("--grpc", "node.grpc-address", &args.grpc),
        ("--log-level", "log.level", &args.log_level),
        ("--log-format", "log.format", &args.log_format),
    ];
    for (flag, key, value) in single {
        if let Some(value) = value {
            layers.flag(flag, key, value)?;
        }
    }
    let data = args.data.iter().map(|path| path.display().to_string()).collect::<Vec<_>>();
    let lists = [
        ("--data", "node.data", &data),
        ("--join", "cluster.join", &args.join),
        ("--label", "node.labels", &args.label),
    ];
    for (flag, key, values) in lists {
        if !values.is_empty() {
            layers.flag(flag, key, &values.join(","))?;
        }
    }
    if args.insecure {
        layers.flag("--insecure", "node.insecure", "true")?;
    }
    set(layers, &args.set)
}

/// Applies the values of `--set`.
pub(crate) fn set(layers: &mut Layers, settings: &[String]) -> Result<(), CliError> {
    for setting in settings {
        let Some((key, value)) = setting.split_once('=') else {
            return Err(CliError::Usage(format!("--set {setting}: expected SECTION.KEY=VALUE")));
        };
        layers.flag(&format!("--set {key}"), key, value)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
