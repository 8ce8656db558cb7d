//! Connects the node's [`Guard`] to the network, and ends the process of a stray.
use super::disks::Disk;
use super::identity::{Membership, node_info};
use super::{BootConfig, BootError, options};
use crate::node::guard::{Ask, Guard, GuardParts, RETRY_INTERVAL};
use crate::node::{LatePd, Node};
use actix_rt::task::JoinHandle;
use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;
use troupe_actors::client::access::SharedAccess;
use troupe_actors::node::SharedDirectory;
use troupe_actors::replica::store::inbox::LocalStores;
use troupe_actors::runtime::env::Env;
use troupe_actors::transport::{GrpcTransport, Identity, NetRuntime, ServerParts, serve};
use troupe_terminal::output::print_lossy;
use troupe_types::{ClusterId, NodeId};

/// How long an empty node listens for an existing cluster.
const LISTEN_FOR: Duration = RETRY_INTERVAL.saturating_mul(3);

/// If this start would create a cluster, checks that no other is calling for a member at its addresses.
pub(super) async fn check_not_expected(
    env: &Env,
    boot: &BootConfig,
    grpc: &TcpListener,
) -> Result<(), BootError> {
    let config = &boot.config;
    let joins = !config.cluster.join.is_empty() && !boot.may_create;
    if boot.is_intended || joins || boot.may_be_member() {
        return Ok(());
    }
    let guard = Guard::open(GuardParts {
        env: env.clone(),
        cluster: ClusterId(0),
        info: node_info(config, NodeId(0)),
        logs: BTreeMap::new(),
        directory: SharedDirectory::default(),
        support: config.raft.support,
    })?;
    let (identity, stores) = (Identity::unknown(), Arc::new(LocalStores::default()));
    identity.set_doorkeeper(guard.clone());
    let parts = ServerParts {
        env: env.clone(),
        identity,
        tls: boot.tls.clone(),
        directory: SharedDirectory::default(),
        access: SharedAccess::default(),
        inbox: stores.clone(),
        regions: stores,
        pd: Arc::new(LatePd::default()),
        clients: None,
        counters: Arc::default(),
        options: options::server(config),
    };
    let server = NetRuntime::start(0).and_then(|runtime| serve(&runtime, grpc.try_clone()?, parts));
    let server = server.map_err(BootError::Network)?;
    let verdict = env.timeout(LISTEN_FOR, guard.until_condemned()).await;
    server.stop(env, RETRY_INTERVAL).await;
    verdict.map_or(Ok(()), |stray| Err(stray.into()))
}

pub(super) struct Guarded {
    guard: Arc<Guard>,
    ask: Ask,
    patrol: Option<JoinHandle<()>>,
}

impl Guarded {
    /// Fails if the node is a stray. Call it before `identity` is set, so that asking claims nothing.
    pub(super) async fn begin(
        (env, boot): (&Env, &BootConfig),
        (disks, membership): (&[Disk], &Membership),
        (transport, identity, directory): (&Arc<GrpcTransport>, &Identity, &SharedDirectory),
    ) -> Result<Self, BootError> {
        let logs = disks.iter().map(|disk| disk.disks.log.clone());
        let guard = Guard::open(GuardParts {
            env: env.clone(),
            cluster: membership.cluster,
            info: node_info(&boot.config, membership.node),
            logs: membership.stores().into_iter().zip(logs).collect(),
            directory: directory.clone(),
            support: boot.config.raft.support,
        })?;
        if boot.is_intended {
            guard.intend_cluster();
        }
        let transport = transport.clone();
        let ask: Ask = Arc::new(move |address, question, deadline| {
            transport.question(address, question, deadline)
        });
        let before = membership.directory.iter().find(|(node, _)| node.id == membership.node);
        guard.begin(&ask, before.map(|(node, _)| node)).await?;
        identity.set_doorkeeper(guard.clone());
        Ok(Self { guard, ask, patrol: None })
    }

    /// Exits if `node` turns out to be a stray. A graceful stop would go on serving for a while.
    pub(super) fn patrol(self, node: &Node) -> Self {
        let (patrol, power) = (self.guard.patrol(&self.ask, node), node.env.power.clone());
        let patrol = actix_rt::spawn(async move {
            let stray = patrol.await;
            power.cut();
            print_lossy(&format!("troupe: {stray}"));
            std::process::exit(1);
        });
        Self { patrol: Some(patrol), ..self }
    }

    /// Call it once the node has stopped.
    pub(super) async fn end(self) {
        self.patrol.iter().for_each(JoinHandle::abort);
        self.guard.end(&self.ask).await;
    }
}
