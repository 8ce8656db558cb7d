//! `troupe start`: loads and validates the configuration, sets up logging and runs a node.
use crate::boot::{BootConfig, Seams};
use crate::cli::StartArgs;
use crate::{boot, certs, logs};
use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use troupe_actors::transport::tls::{Certificate, host_of};
use troupe_config::{Config, Layers, Origin};
use troupe_http_api::json::joining::JoinToken;
use troupe_terminal::CliError;
use troupe_terminal::address::{GRPC_PORT, HTTP_PORT, address, with_http_port};
use troupe_terminal::resources::Resources;
use troupe_terminal::settings::set;

pub use troupe_terminal::settings::file_and_environment;

/// Runs a node until it receives a stop signal.
///
/// # Errors
/// Fails if the configuration is invalid or logging cannot be set up.
pub fn run(args: &StartArgs) -> Result<ExitCode, CliError> {
    run_with(args, Seams::NONE)
}

/// Like [`run`], for a node of the demo.
pub fn run_with(args: &StartArgs, seams: Seams) -> Result<ExitCode, CliError> {
    let invalid = || {
        CliError::Usage(
            "--token is not a join token; copy all of it from `troupe join-token`".to_owned(),
        )
    };
    let token =
        args.token.as_deref().map(|text| JoinToken::parse(text).ok_or_else(invalid)).transpose()?;
    let mut layers = layers(args, std::env::vars())?;
    layers.size_for(Resources::of_this_process().machine());
    let mut boot = BootConfig::load(layers, token)?;
    boot.is_intended = args.new_cluster;
    boot.may_create = args.create_if_new;
    if args.create_if_new && boot.config.cluster.join.is_empty() {
        let problem = "--create-if-new needs --join with the HTTP addresses of all nodes";
        return Err(CliError::Usage(problem.to_owned()));
    }
    if args.check_config {
        boot.config.validate()?;
        eprintln!("troupe: the configuration is valid");
        return Ok(ExitCode::SUCCESS);
    }
    crate::sys::create_private_files();
    logs::init(&boot.config.log)?;
    for finding in boot.config.validate_for_start()? {
        tracing::warn!(%finding, "a setting may not do what it seems to say");
    }
    if boot.config.node.insecure {
        tracing::warn!("insecure: anyone who can reach this node can read and write all data");
    }
    Ok(boot::run_with(boot, seams))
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
    implied_by_certificate(&mut layers, args.token.is_some())?;
    Ok(layers)
}

/// Lets a node that has a certificate, or is about to get one, start without further options.
/// Sets only what the user has not.
fn implied_by_certificate(layers: &mut Layers, has_token: bool) -> Result<(), CliError> {
    let loaded = layers.clone().load()?;
    let node = &loaded.config.node;
    let Some(data) = node.data.first() else { return Ok(()) };
    let folder = node.certs.as_ref().map_or_else(|| certs::of_node(data), PathBuf::from);
    let pem = match std::fs::read(folder.join("node.crt")) {
        // Otherwise a certificate that belongs to another user would turn TLS off.
        Err(error) if error.kind() != ErrorKind::NotFound && data.is_dir() => {
            return Err(CliError::io(format!("cannot read {}/node.crt", folder.display()), error));
        }
        read => read.ok(),
    };
    let seed = loaded.config.cluster.join.first();
    if has_token && seed.is_none() {
        return Err(CliError::Usage("--token needs --join with the address of a node".to_owned()));
    }
    if !has_token && pem.is_none() && folder.join("ca.crt").exists() {
        return Err(CliError::Usage(format!(
            "{}/node.crt is missing; {}",
            folder.display(),
            certs::HOW_TO_REPLACE
        )));
    }
    let certified = pem.as_deref().and_then(Certificate::from_pem);
    let certified = certified.and_then(|certificate| certificate.key.hosts.first().cloned());
    if !has_token && (pem.is_none() || (node.certs.is_some() && certified.is_none())) {
        return Ok(());
    }
    let origin = if pem.is_some() { "certs/node.crt" } else { "--token" };
    let is_default = |key| loaded.origin(key) == Origin::Default;
    if node.certs.is_none() {
        layers.flag(origin, "node.certs", &folder.display().to_string())?;
    }
    let ports = [
        ("node.http-address", "node.advertise-http", HTTP_PORT, node.reachable_http()),
        ("node.grpc-address", "node.advertise-grpc", GRPC_PORT, node.reachable_grpc()),
    ];
    let chosen = ports
        .iter()
        .filter(|(listen, advertise, ..)| !is_default(listen) || !is_default(advertise));
    let chosen =
        chosen.filter_map(|(.., address)| Some(host_of(address)?.to_str().into_owned())).next();
    let routed = || Some(certs::own_address(seed?).ok()?.to_string());
    let unknown = || {
        CliError::Usage(
            "cannot find this node's own address; check that --join is HOST or HOST:PORT, or pass --http".to_owned(),
        )
    };
    let host = chosen.or(certified).or_else(routed).ok_or_else(unknown)?;
    for (listen, advertise, port, _) in ports.into_iter().filter(|(listen, ..)| is_default(listen))
    {
        // A name may resolve to a loopback address on its own machine.
        let is_local = is_default(advertise) && host.parse::<IpAddr>().is_ok();
        layers.flag(origin, listen, &address(if is_local { &host } else { "0.0.0.0" }, port))?;
        if !is_local && is_default(advertise) {
            layers.flag(origin, advertise, &address(&host, port))?;
        }
    }
    Ok(())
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
    let join = args.join.iter().flat_map(|list| list.split(',')).map(with_http_port).collect();
    let lists = [
        ("--data", "node.data", &data),
        ("--join", "cluster.join", &join),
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

#[cfg(test)]
mod tests;
