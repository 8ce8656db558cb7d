//! Connects a [`Node`] to real disks and sockets.
use super::access::{self, AccessTasks};
use super::disks::{self, Disk};
use super::encryption::Keeper;
use super::identity::{self, Membership};
use super::late::LateStores;
use super::raw_history;
use super::seams::Seams;
use super::strays::Guarded;
use super::tikv_ports::TikvPorts;
use super::{BootConfig, BootError, health, options, otlp, outage, seeds, settings, sizing, usage};
use crate::node::{DataDirectory, Node, NodeParts, ROOT, leaving};
use actix_rt::Arbiter;
use search::Search;
use std::cell::RefCell;
use std::net::TcpListener;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use troupe_actors::client::access::SharedAccess;
use troupe_actors::node::SharedDirectory;
use troupe_actors::runtime::env::Env;
use troupe_actors::runtime::real_env::keep_blocking_thread;
use troupe_actors::runtime::supervision::ChildHandle;
use troupe_actors::transport::{
    GrpcTransport, Identity, LinkParts, NetCounters, NetRuntime, ServerHandle, ServerParts, Tls,
    serve,
};
use troupe_config::Config;
use troupe_grpc_api::{Gateway, GatewayParts};
use troupe_http_api::json::changes::feed_lines;
use troupe_http_api::{HttpParts, HttpServer};
use troupe_jobs::{Jobs, JobsParts, RealOutside};
use troupe_types::NodeId;
use troupe_types::pd::NodeInfo;

mod search;

/// How long other nodes have to stop forwarding requests and read the last responses.
const GRPC_GRACE: Duration = Duration::from_secs(2);

/// A node's listening sockets. The caller binds them, so that a port conflict is detected early.
pub struct Listeners {
    /// Serves the JSON API.
    pub http: TcpListener,
    /// Serves other nodes and TiKV's clients.
    pub grpc: TcpListener,
}

/// A node with its HTTP and gRPC servers. Lives on the arbiter that started it.
pub struct Server {
    id: NodeId,
    node: Node,
    guarded: Guarded,
    keeper: Keeper,
    progress: Arc<health::Progress>,
    http: HttpServer,
    grpc: ServerHandle,
    tikv_ports: Rc<RefCell<TikvPorts>>,
    gateway: Arc<Gateway>,
    settings: ChildHandle,
    history: ChildHandle,
    job_runner: Arbiter,
    search: actix_rt::task::JoinHandle<()>,
    outages: actix_rt::task::JoinHandle<()>,
}

impl Server {
    /// Starts a server on the caller's arbiter. Returns once it is listening; `/readyz` reports
    /// when it is ready.
    pub async fn start(
        env: Env,
        boot: BootConfig,
        listeners: Listeners,
    ) -> Result<Self, BootError> {
        Self::start_with(env, boot, listeners, Seams::NONE).await
    }

    pub(super) async fn start_with(
        env: Env,
        boot: BootConfig,
        listeners: Listeners,
        seams: Seams,
    ) -> Result<Self, BootError> {
        let boot = boot.unlock()?;
        let BootConfig { config, layers, tls, authority, .. } = boot.clone();
        let (threads, budgets) =
            (sizing::describe_threads(&config), sizing::describe_budgets(&config));
        let connections = sizing::describe_connections(&config);
        tracing::info!(threads, budgets, connections, "sized the node");
        for thread in 0..env.spawner.actor_threads() {
            env.spawner.spawn_at(thread, Box::new(|| Box::pin(keep_blocking_thread())));
        }
        let disks = disks::open(&config, &boot.keys, &env)?;
        let network = Network::start(&env, &config, tls.clone())?;
        let membership = match identity::unless_joining(&config, &disks)? {
            Some(known) => known,
            None if config.cluster.join.is_empty() || boot.may_create => {
                raw_history::store(&disks, config.cluster.raw_history)?;
                identity::found(&env, &disks)?
            }
            None => identity::join(&boot, &env, network.transport.clone(), &disks).await?,
        };
        if let Some(tls) = &tls {
            membership.check_host(tls)?;
            access::restore_revoked(tls, &config.node.data[0]);
            tls.keep_reloading();
        }
        identity::mark_as_served(&disks, &membership.idents)?;
        let mut parts = node_parts(&env, &boot, &network, &disks, &membership).await;
        parts.options.store.raw_history = raw_history::load(&disks)?;
        if config.cluster.raw_history && !parts.options.store.raw_history {
            tracing::warn!("ignoring cluster.raw-history: the cluster was created without it");
        }
        let peers = (&network.transport, &network.identity, &network.directory);
        let guarded = Guarded::begin((&env, &boot), (&disks, &membership), peers).await?;
        network.identity.set(membership.cluster, &parts.info, &membership.stores());
        if let Some(first) = disks.first() {
            let (folder, directory) = (first.disks.folder.clone(), network.directory.clone());
            let remember = identity::remember_directory(env.clone(), folder, directory);
            env.spawner.spawn_local(Box::pin(remember));
        }
        (seams.parts)(&mut parts);
        let node = Node::start(&parts)?;
        for store in node.stores.iter() {
            store.governor.lock().tolerate(config.limits.bulk_latency);
            if let Some(gauge) = usage::gauge(&env, &config, &network.directory) {
                store.split_check.set_gauge(gauge);
            }
            if let Some(gauge) = usage::pressure_gauge(&env, &config, &network.directory) {
                store.split_check.set_pressure_gauge(gauge);
            }
        }
        let (pd, access) = (node.pd_client.clone(), network.access.clone());
        let search = network.search(&node, &boot, &parts.info);
        let gateway = network.start_gateway(&node, &boot);
        let grpc = network.serve(&node, &config, gateway.clone(), listeners.grpc)?;
        let tikv_ports = Rc::new(RefCell::new(TikvPorts::new(&grpc, gateway.clone())));
        tikv_ports.borrow_mut().configure(&config.cluster);
        let tasks = AccessTasks {
            env: env.clone(),
            pd,
            node: membership.node,
            access: access.clone(),
            tls: tls.clone(),
        };
        tasks.start(authority, &config.node.data[0], boot.poll_interval());

        let progress = health::watch(&node);
        let (stores, gc) = (node.stores.clone(), node.gc.clone());
        let keeper = Keeper::start(&boot, &disks, &membership.stores());
        let keys = keeper.report.clone();
        let (jobs, job_runner) = start_jobs(&node, membership.node, &config);
        let http = HttpParts {
            jobs,
            env,
            service: node.service.clone(),
            config,
            layers,
            node: parts.info,
            cluster: membership.cluster,
            tls: tls.clone(),
            ready: health::checks(
                stores.clone(),
                node.service.clone(),
                progress.clone(),
                tls.is_some().then(|| access.clone()),
            ),
            access,
            extra_metrics: Arc::new(move || health::figures(&stores, &gc, tls.as_ref(), &keys)),
            exporter: otlp::exporter(),
            profiler: crate::profile::take,
        };
        let http = (seams.serve)(&node, listeners.http, http).map_err(BootError::Network)?;
        Ok(Self {
            id: membership.node,
            guarded: guarded.patrol(&node),
            settings: settings::watch(boot, &node, Rc::downgrade(&tikv_ports)),
            history: usage::start_history(&node.env),
            outages: actix_rt::spawn(outage::watch(node.service.clone())),
            keeper,
            tikv_ports,
            node,
            progress,
            http,
            grpc,
            gateway,
            job_runner,
            search: actix_rt::spawn(search.run()),
        })
    }

    /// Returns the node that this server runs.
    #[must_use]
    pub const fn node(&self) -> &Node {
        &self.node
    }

    /// Fails `/readyz`, but keeps serving while Regions need this node; see [`leaving::wait_while_needed`].
    pub async fn wait_while_needed(&self, on_wait: impl Fn()) {
        self.progress.stopping.store(true, Ordering::Relaxed);
        leaving::wait_while_needed(self.id, (&self.node.service, &self.node.stores), on_wait).await;
    }

    /// Stops accepting requests, transfers leadership away, then stops the node's actors.
    pub async fn stop(self, timeout: Duration) {
        self.progress.stopping.store(true, Ordering::Relaxed);
        drop(self.keeper);
        self.settings.stop();
        self.history.stop();
        self.job_runner.stop();
        self.search.abort();
        self.outages.abort();
        // First, because the last requests may need replicas that only this node has.
        self.http.drain().await;
        let env = self.node.env.clone();
        // Until its leaders have moved, TiKV's clients still need this node.
        let grpc = async {
            self.grpc.stop(&env, GRPC_GRACE).await;
            drop(self.tikv_ports);
            self.gateway.stop().await;
        };
        self.node.stop(timeout, self.http.stop(true), grpc).await;
        self.guarded.end().await;
    }
}

/// Starts the node's jobs on a thread of their own.
fn start_jobs(node: &Node, id: NodeId, config: &Config) -> (Jobs, Arbiter) {
    let registry = troupe_grpc_api::PdRegistry { service: node.service.clone(), node: id };
    let jobs = Jobs::new(JobsParts {
        service: node.service.clone(),
        node: id,
        outside: Box::new(RealOutside { directory: config.jobs_directory() }),
        hold: config.jobs.hold,
        life_time: config.gc.life_time,
        render: feed_lines,
    })
    .with_registry(Arc::new(registry));
    let (arbiter, for_runner, cloned) = (Arbiter::new(), jobs.clone(), node.cloned);
    arbiter.spawn(keep_blocking_thread());
    arbiter.spawn_fn(move || {
        actix_rt::spawn(async move {
            if let Some(cluster) = cloned {
                for_runner.delete_inherited(cluster).await;
            }
            let _runner = troupe_jobs::start(for_runner, ROOT);
            std::future::pending::<()>().await;
        });
    });
    (jobs, arbiter)
}

/// Gathers the node's ports, and adds the node to its own directory.
async fn node_parts(
    env: &Env,
    boot: &BootConfig,
    network: &Network,
    disks: &[Disk],
    membership: &Membership,
) -> NodeParts {
    let config = &boot.config;
    let info = identity::node_info(config, membership.node);
    let mut nodes = membership.directory.clone();
    nodes.retain(|(node, _)| node.id != info.id);
    nodes.push((info.clone(), membership.stores()));
    network.directory.update(&nodes);
    let seeds = seeds::further_addresses(boot, &nodes).await;
    let data = disks.iter().zip(&membership.idents).map(|(disk, ident)| DataDirectory {
        ident: ident.clone(),
        disks: disk.disks.clone(),
        snapshot_folder: disks::snapshot_folder(&disk.disks.folder),
    });
    NodeParts {
        env: env.clone(),
        info,
        data: data.collect(),
        transport: network.transport.clone(),
        directory: network.directory.clone(),
        seeds,
        options: options::node(config),
    }
}

/// The gRPC network. It starts before the node does, because joining a cluster needs it.
struct Network {
    runtime: NetRuntime,
    identity: Identity,
    tls: Option<Tls>,
    directory: SharedDirectory,
    access: SharedAccess,
    stores: Arc<LateStores>,
    counters: Arc<NetCounters>,
    transport: Arc<GrpcTransport>,
}

impl Network {
    fn start(env: &Env, config: &Config, tls: Option<Tls>) -> Result<Self, BootError> {
        let runtime =
            NetRuntime::start(config.actors.network_threads).map_err(BootError::Network)?;
        let identity = Identity::unknown();
        let directory = SharedDirectory::default();
        directory.set_detours(config.node.detours.clone());
        let stores = Arc::new(LateStores::default());
        let counters = Arc::new(NetCounters::default());
        let parts = LinkParts {
            env: env.clone(),
            runtime: runtime.clone(),
            identity: identity.clone(),
            tls: tls.clone(),
            directory: directory.clone(),
            inbox: stores.clone(),
            options: options::transport(config),
            counters: counters.clone(),
        };
        let transport = GrpcTransport::start(parts, ROOT);
        Ok(Self {
            runtime,
            identity,
            tls,
            directory,
            access: SharedAccess::default(),
            stores,
            counters,
            transport,
        })
    }

    fn search(&self, node: &Node, boot: &BootConfig, own: &NodeInfo) -> Search {
        Search {
            env: node.env.clone(),
            boot: boot.clone(),
            own: own.clone(),
            transport: self.transport.clone(),
            directory: self.directory.clone(),
            registered: node.registered.clone(),
        }
    }

    fn start_gateway(
        &self,
        node: &Node,
        BootConfig { config, layers, .. }: &BootConfig,
    ) -> Arc<Gateway> {
        let parts = GatewayParts {
            service: node.service.clone(),
            config: config.clone(),
            layers: layers.clone(),
            access: self.access.clone(),
            cluster: self.identity.cluster(),
            node: self.identity.node(),
            has_tls: self.tls.is_some(),
        };
        // With TLS, clients are not trusted with the actors' thread.
        Gateway::start(parts, config.actors.network_threads.max(self.tls.is_some().into()))
    }

    /// Routes traffic from other nodes to `node`.
    fn serve(
        self,
        node: &Node,
        config: &Config,
        gateway: Arc<Gateway>,
        listener: TcpListener,
    ) -> Result<ServerHandle, BootError> {
        self.stores.fill(node.stores.clone());
        let parts = ServerParts {
            env: node.env.clone(),
            identity: self.identity,
            tls: self.tls,
            directory: self.directory,
            access: self.access,
            inbox: Arc::new(node.stores.clone()),
            regions: Arc::new(node.stores.clone()),
            pd: Arc::new(node.pd.clone()),
            clients: Some(gateway),
            counters: self.counters,
            options: options::server(config),
        };
        serve(&self.runtime, listener, parts).map_err(BootError::Network)
    }
}

#[cfg(test)]
mod tests;
