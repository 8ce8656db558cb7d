//! Ports, directories and configuration of each demo node.
use super::{DemoError, DemoOptions};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use troupe_actors::transport::tls::authority;
use troupe_config::{ByteSize, Config, Layers, Machine, TikvListener};
use troupe_node::certs;
use troupe_terminal::CliError;
use troupe_terminal::resources::Resources;

/// A node to start. The plan holds its ports until it starts.
pub(super) struct NodePlan {
    pub number: u32,
    pub folder: PathBuf,
    pub config: Config,
    pub http: TcpListener,
    pub grpc: TcpListener,
}

impl NodePlan {
    pub(super) fn url(&self) -> String {
        let scheme = if self.config.node.certs.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", self.config.node.http_address)
    }
}

pub(super) fn make(options: &DemoOptions, folder: &Path) -> Result<Vec<NodePlan>, DemoError> {
    let mut plans: Vec<NodePlan> = Vec::new();
    let (mut http_port, mut grpc_port) = (options.http_port, options.grpc_port);
    let machine = share(Resources::of_this_process().machine(), options.nodes);
    for number in 1..=options.nodes {
        let http = bind_from(http_port)?;
        let grpc = bind_from(grpc_port)?;
        let next = |from, bound| if from == 0 { 0 } else { port(bound).saturating_add(1) };
        (http_port, grpc_port) = (next(http_port, &http), next(grpc_port, &grpc));
        let first = plans.first().map(|plan| plan.config.node.http_address.clone());
        let home = folder.join(format!("node-{number}"));
        std::fs::create_dir_all(&home)
            .map_err(|source| DemoError::Files { path: home.clone(), source })?;
        let config = configure((options, machine), (&http, &grpc), &home, first)?;
        plans.push(NodePlan { number, folder: home, config, http, grpc });
    }
    Ok(plans)
}

/// Returns one node's part of `machine`. Half of the memory is left for other programs.
fn share(machine: Machine, nodes: u32) -> Machine {
    let nodes = nodes.max(1);
    let memory = machine.memory.map(|it| ByteSize(it.bytes() / 2 / u64::from(nodes)));
    Machine { cores: machine.cores / nodes as usize, memory }
}

/// Gives each node a certificate. Returns the directory with the administrator's.
pub(super) fn secure(plans: &mut [NodePlan], folder: &Path) -> Result<PathBuf, CliError> {
    let folder = std::path::absolute(folder)
        .map_err(|source| CliError::io("cannot find the data directory", source))?;
    let admin = folder.join("certs");
    let authority = match admin.join("ca.crt").exists() {
        true => authority::read(&admin).map_err(|error| CliError::Usage(error.to_string()))?,
        false => certs::create(&admin)?,
    };
    for plan in plans {
        let own = folder.join(format!("node-{}/certs", plan.number));
        certs::issue_node(&authority, &["127.0.0.1".to_owned(), "localhost".to_owned()], &own)?;
        if plan.number == 1 {
            certs::keep_key(&authority, &own)?;
        }
        plan.config.node.certs = Some(own.display().to_string());
    }
    Ok(admin)
}

fn port(listener: &TcpListener) -> u16 {
    listener.local_addr().map_or(0, |address| address.port())
}

/// Binds the first free port at or above `from`.
fn bind_from(from: u16) -> Result<TcpListener, DemoError> {
    let tries = (from..=u16::MAX).take(1000);
    tries
        .filter_map(|port| TcpListener::bind(("127.0.0.1", port)).ok())
        .next()
        .ok_or(DemoError::NoPort { from })
}

fn configure(
    (options, machine): (&DemoOptions, Machine),
    (http, grpc): (&TcpListener, &TcpListener),
    home: &Path,
    first: Option<String>,
) -> Result<Config, CliError> {
    let mut config = Config::default().fast_clock();
    config.node.http_address = format!("127.0.0.1:{}", port(http));
    config.node.grpc_address = format!("127.0.0.1:{}", port(grpc));
    config.node.data = vec![home.join("data")];
    config.cluster.name = "demo".to_owned();
    config.cluster.join = first.into_iter().collect();
    config.cluster.bootstrap_stores = options.nodes;
    config.cluster.bootstrap_regions = options.regions;
    // The number of replicas must be odd.
    config.cluster.replicas = if options.nodes < 3 { 1 } else { 3 };
    config.cluster.pd_replicas = config.cluster.replicas;
    config.cluster.tikv_listeners =
        vec![TikvListener::Tidb, TikvListener::V1Txn, TikvListener::V1Raw];
    config.log.level.clone_from(&options.log_level);
    if options.fixed_regions {
        config = config.fixed_regions();
    }
    // On few cores, switches between threads cost more than the threads gain.
    if with_settings(&config, options, machine)?.node.cores <= 2 {
        config.http.workers = 1;
        config.actors.network_threads = 0;
    }
    with_settings(&config, options, machine)
}

/// Adds the user's settings, and sizes the node. It starts with exactly the result.
fn with_settings(
    config: &Config,
    options: &DemoOptions,
    machine: Machine,
) -> Result<Config, CliError> {
    let mut layers = Layers::new();
    layers.size_for(machine);
    layers.profile("demo", config);
    layers.environment(std::env::vars().filter(|(name, _)| !is_for_one_node(name)))?;
    troupe_terminal::settings::set(&mut layers, &options.settings)?;
    let config = layers.load()?.config;
    config.validate()?;
    Ok(config)
}

/// Returns whether this variable could point the demo at a real node's data, addresses or cluster.
pub(super) fn is_for_one_node(variable: &str) -> bool {
    variable.starts_with("TROUPE__NODE__") || variable == "TROUPE__CLUSTER__JOIN"
}

#[cfg(test)]
mod tests;
