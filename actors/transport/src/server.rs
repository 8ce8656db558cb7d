//! The gRPC server of a node.
use super::Strangers;
use super::admission::Admission;
use super::clients::{ClientApi, Remote, StrangerLimits};
use super::connection::Connection;
use super::counters::NetCounters;
use super::link::actor::LinkParts;
use super::options::ServerOptions;
use super::receive_snapshot::Slots;
use super::relay::tunnel::Tunnels;
use super::runtime::{Identity, NetRuntime};
use super::service::NodeService;
use super::tls::{Port, Stream, Tls};
use crate::node::{AccessInbox, LocalPd, RaftInbox, RegionService, SharedDirectory};
use futures::{FutureExt, StreamExt};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use troupe_runtime::env::Env;

/// The pause after a failure to accept, usually because the process has no file descriptor left.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(10);

/// How many handshakes per second one address may fail or leave unfinished.
const STRANGERS_PER_SECOND: u64 = 20;

/// The server's request handlers and settings.
pub struct ServerParts<A: ?Sized = dyn AccessInbox> {
    pub env: Env,
    /// Until the identity is known, the server rejects everything except PD `Join` requests.
    pub identity: Identity,
    /// Without it, senders are not authenticated.
    pub tls: Option<Tls>,
    /// Learns of the nodes that connect.
    pub directory: SharedDirectory,
    /// Receives Raft messages and snapshots.
    pub inbox: Arc<dyn RaftInbox>,
    /// Serves forwarded requests.
    pub regions: Arc<dyn RegionService>,
    /// Serves PD requests while this node leads PD.
    pub pd: Arc<dyn LocalPd>,
    pub clients: Option<Arc<dyn ClientApi>>,
    /// May be shared with the client side.
    pub counters: Arc<NetCounters>,
    pub options: ServerOptions,
    /// Gets the changes to users and roles that other nodes publish.
    pub access: A,
}

/// The server's shutdown phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    Serving,
    /// In-flight requests finish, but no new ones are accepted. The Raft streams are closed, which
    /// tells other nodes to stop forwarding requests. Those that are on their way are still answered.
    Draining,
    /// All remaining work is aborted.
    Ended,
}

/// Completes when the server reaches `phase`.
pub(super) async fn reached(mut phases: watch::Receiver<Phase>, phase: Phase) {
    // An error means the handle was dropped, which stops the server.
    let _ = phases.wait_for(|now| *now >= phase).await;
}

/// A handle to a running server. Dropping it stops the server immediately.
pub struct ServerHandle {
    /// The address the server listens on.
    pub address: SocketAddr,
    phase: watch::Sender<Phase>,
    task: tokio::task::JoinHandle<()>,
    acceptor: Acceptor,
}

impl ServerHandle {
    /// Returns the means to open further ports with this server's certificate, threads and limits.
    #[must_use]
    pub fn client_ports(&self) -> ClientPorts {
        ClientPorts(self.acceptor.clone())
    }

    /// Stops accepting connections and requests, waits up to `timeout` for in-flight requests, then
    /// aborts any that remain.
    pub async fn stop(mut self, env: &Env, timeout: Duration) {
        self.phase.send_replace(Phase::Draining);
        tokio::select! {
            _ = &mut self.task => {}
            () = env.spawner.sleep(timeout) => {}
        }
    }
}

impl Drop for ServerHandle {
    fn drop(&mut self) {
        self.phase.send_replace(Phase::Ended);
        self.task.abort();
    }
}

/// Serves `listener` on the network runtime.
///
/// # Errors
/// Fails if the listener cannot be configured.
pub fn serve(
    runtime: &NetRuntime,
    listener: TcpListener,
    parts: ServerParts<impl AccessInbox>,
) -> std::io::Result<ServerHandle> {
    let tls = parts.tls.clone();
    let strangers = Arc::new(Strangers::new(STRANGERS_PER_SECOND, parts.env.clock.clone()));
    let (phase, phases) = watch::channel(Phase::Serving);
    let slots = Arc::new(Slots::new(parts.options.snapshots_in_flight));
    let tunnels = Arc::new(Tunnels::new(LinkParts {
        env: parts.env.clone(),
        runtime: runtime.clone(),
        identity: parts.identity.clone(),
        tls: tls.clone(),
        directory: parts.directory.clone(),
        inbox: parts.inbox.clone(),
        options: parts.options.transport,
        counters: parts.counters.clone(),
    }));
    let acceptor = Acceptor {
        admission: Admission::new(NodeService { parts: Arc::new(parts), slots, tunnels, phases }),
        handle: runtime.handle(),
        client_runtime: tls.as_ref().map(|_| NetRuntime::start(runtime.threads())).transpose()?,
        tls,
        limits: (strangers, Arc::default()),
    };
    acceptor.start(listener, phase)
}

/// Opens ports that serve clients, but not other nodes.
pub struct ClientPorts(Acceptor);

impl ClientPorts {
    /// Passes all requests that arrive at `listener` to `clients`.
    ///
    /// # Errors
    /// Fails if the listener cannot be configured.
    pub fn serve(
        &self,
        listener: TcpListener,
        clients: Arc<dyn ClientApi>,
    ) -> std::io::Result<ServerHandle> {
        let acceptor = Acceptor { admission: self.0.admission.only_for(clients), ..self.0.clone() };
        acceptor.start(listener, watch::Sender::new(Phase::Serving))
    }
}

/// What a port needs to accept and serve connections.
#[derive(Clone)]
struct Acceptor {
    admission: Admission,
    handle: tokio::runtime::Handle,
    /// With TLS, clients are not trusted. They get threads of their own, so that they cannot hold up Raft.
    client_runtime: Option<NetRuntime>,
    tls: Option<Tls>,
    limits: StrangerLimits,
}

impl Acceptor {
    fn start(
        self,
        listener: TcpListener,
        phase: watch::Sender<Phase>,
    ) -> std::io::Result<ServerHandle> {
        let Self { admission, handle, client_runtime, tls, limits } = self.clone();
        let address = listener.local_addr()?;
        listener.set_nonblocking(true)?;
        let listener = {
            let _inside = handle.enter();
            tokio::net::TcpListener::from_std(listener)?
        };
        let (options, phases) = (admission.options().clone(), phase.subscribe());
        let draining = reached(phases.clone(), Phase::Draining);
        let incoming = incoming(listener, tls, limits, options.unverified_connections);
        let task = handle.spawn(async move {
            let (mut incoming, mut connections) =
                (incoming.take_until(draining).boxed(), JoinSet::new());
            while let Some((stream, remote)) = incoming.next().await {
                while connections.try_join_next().is_some() {}
                let (limits, runtime) = match &client_runtime {
                    Some(runtime) if !stream.is_from_node() => {
                        (options.http2.untrusted(), runtime.handle())
                    }
                    Some(_) | None => (options.http2, tokio::runtime::Handle::current()),
                };
                let (admission, phases) = (admission.clone(), phases.clone());
                let connection = Connection { admission, remote, limits, phases };
                connections.spawn_on(connection.serve(stream), &runtime);
            }
            drop(incoming);
            while connections.join_next().await.is_some() {}
        });
        Ok(ServerHandle { address, phase, task, acceptor: self })
    }
}

/// Yields connections as their handshakes complete. `unverified` limits the handshakes in progress.
fn incoming(
    listener: tokio::net::TcpListener,
    tls: Option<Tls>,
    (strangers, unverified): StrangerLimits,
    max_unverified: usize,
) -> impl futures::Stream<Item = (Stream, Arc<Remote>)> {
    let waiting = unverified.clone();
    let open = move |socket: tokio::net::TcpStream, from: SocketAddr| {
        let is_welcome =
            (tls.is_none() || strangers.admit(from.ip())) && socket.set_nodelay(true).is_ok();
        let handle = is_welcome.then(|| unverified.add(&socket, max_unverified));
        let (tls, strangers, unverified) = (tls.clone(), strangers.clone(), unverified.clone());
        async move {
            let handle = handle?.ok()?;
            let stream = match tls {
                Some(tls) => tls.accept(socket, Port::Nodes).await.ok()?,
                None => Stream::from(socket),
            };
            if stream.is_from_node() {
                strangers.forgive(from.ip());
            }
            let remote = Remote::new(&stream, from, handle, (strangers, unverified));
            Some((stream, Arc::new(remote)))
        }
    };
    futures::stream::unfold(
        (listener, JoinSet::new(), open, waiting),
        move |mut state| async move {
            let (listener, handshakes, open, waiting) = &mut state;
            let stream = loop {
                tokio::select! {
                    biased;
                    Some(ended) = handshakes.join_next() => if let Ok(Some(stream)) = ended {
                        break stream;
                    },
                    accepted = waiting.until_room(max_unverified).then(|()| listener.accept()) => match accepted {
                        Ok((socket, from)) => drop(handshakes.spawn(open(socket, from))),
                        Err(_) => tokio::time::sleep(ACCEPT_BACKOFF).await,
                    },
                }
            };
            Some((stream, state))
        },
    )
}
