//! The gRPC server of a node.
use super::admission::{Admission, UnverifiedConnections};
use super::clients::{ClientApi, StrangerLimits};
use super::counters::NetCounters;
use super::options::ServerOptions;
use super::receive_snapshot::{MAX_WAITING, Slots};
use super::runtime::{Identity, NetRuntime};
use super::service::NodeService;
use super::tls::{Port, Stream, Tls};
use crate::client::access::{SharedAccess, Strangers};
use crate::node::{LocalPd, RaftInbox, RegionService, SharedDirectory};
use crate::runtime::env::Env;
use futures::StreamExt;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_stream::wrappers::UnboundedReceiverStream;

/// The pause after a failure to accept, usually because the process has no file descriptor left.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(10);

/// How many handshakes per second one address may fail or leave unfinished.
const STRANGERS_PER_SECOND: u64 = 20;

/// How much a client may send on one TLS connection before the gateway has read it.
const CLIENT_WINDOW_BYTES: u32 = 256 << 10;

/// Senders make a system call for each HTTP/2 frame, and the default of 16 KiB splits most batches.
const FRAME_BYTES: u32 = 64 << 10;
/// A small frame that waits to be read can keep a buffer of the maximum frame size alive.
const CLIENT_FRAME_BYTES: u32 = 16 << 10;

/// The server's request handlers and settings.
pub struct ServerParts {
    pub env: Env,
    /// Until the identity is known, the server rejects everything except PD `Join` requests.
    pub identity: Identity,
    /// Without it, senders are not authenticated.
    pub tls: Option<Tls>,
    /// Learns of the nodes that connect.
    pub directory: SharedDirectory,
    /// Gets the changes to users and roles that other nodes publish.
    pub access: SharedAccess,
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
}

/// The server's shutdown phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    Serving,
    /// In-flight requests finish, but no new ones are accepted. Streams between nodes are closed in
    /// this phase, since they never close on their own.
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
    task: tokio::task::JoinHandle<Result<(), tonic::transport::Error>>,
    _client_runtime: Option<NetRuntime>,
}

impl ServerHandle {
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
        // Connections run as separate tasks, which exit when their streams close.
        self.phase.send_replace(Phase::Ended);
        self.task.abort();
    }
}

/// Returns the connection's flow-control window. All incoming snapshots may share one connection,
/// and those waiting for a slot must not block the others.
fn connection_window(options: &ServerOptions) -> u32 {
    const LARGEST: u32 = i32::MAX.unsigned_abs();
    let streams = u32::try_from(options.snapshots_in_flight + MAX_WAITING + 1);
    options.transport.window_bytes.saturating_mul(streams.unwrap_or(LARGEST)).min(LARGEST)
}

/// Serves `listener` on the network runtime.
///
/// # Errors
/// Fails if the listener cannot be configured.
pub fn serve(
    runtime: &NetRuntime,
    listener: TcpListener,
    parts: ServerParts,
) -> std::io::Result<ServerHandle> {
    let address = listener.local_addr()?;
    listener.set_nonblocking(true)?;
    let handle = runtime.handle();
    let listener = {
        let _inside = handle.enter();
        tokio::net::TcpListener::from_std(listener)?
    };
    let (options, tls) = (parts.options.clone(), parts.tls.clone());
    let strangers = Arc::new(Strangers::new(STRANGERS_PER_SECOND, parts.env.clock.clone()));
    let (phase, phases) = watch::channel(Phase::Serving);
    let draining = reached(phases.clone(), Phase::Draining);
    let slots = Arc::new(Slots::new(options.snapshots_in_flight));
    let unverified = Arc::new(UnverifiedConnections::default());
    let service = NodeService { parts: Arc::new(parts), slots, phases };
    let transport = options.transport;
    let server = tonic::transport::Server::builder()
        .accept_http1(true)
        .tcp_nodelay(true)
        .max_frame_size(FRAME_BYTES)
        .max_concurrent_streams(options.concurrent_streams)
        .http2_max_header_list_size(options.header_list_bytes)
        .initial_stream_window_size(transport.window_bytes)
        .initial_connection_window_size(connection_window(&options))
        .http2_keepalive_interval(Some(transport.keepalive))
        .http2_keepalive_timeout(Some(transport.keepalive));
    let admission = Admission::new(service, (strangers.clone(), unverified.clone()));
    // With TLS, clients are not trusted. They get small windows and a thread of their own, so that they cannot hold up Raft.
    let client_runtime = tls.as_ref().map(|_| NetRuntime::start(1)).transpose()?;
    let clients = client_runtime.as_ref().map(|runtime| {
        let (sender, streams) = mpsc::unbounded_channel::<Stream>();
        let streams = UnboundedReceiverStream::new(streams).map(std::io::Result::Ok).boxed();
        let server = server
            .clone()
            .max_frame_size(CLIENT_FRAME_BYTES)
            .initial_stream_window_size(CLIENT_WINDOW_BYTES / 2)
            .initial_connection_window_size(CLIENT_WINDOW_BYTES);
        runtime.handle().spawn(server.serve_with_incoming_shutdown(
            admission.clone(),
            streams,
            reached(phase.subscribe(), Phase::Draining),
        ));
        sender
    });
    let incoming = incoming(listener, tls, (strangers, unverified), options.unverified_connections)
        .filter_map(move |stream| {
            std::future::ready(match &clients {
                Some(clients) if !stream.is_from_node() => {
                    let _ = clients.send(stream);
                    None
                }
                Some(_) | None => Some(std::io::Result::Ok(stream)),
            })
        });
    let task =
        handle.spawn(server.serve_with_incoming_shutdown(admission, incoming.boxed(), draining));
    Ok(ServerHandle { address, phase, task, _client_runtime: client_runtime })
}

/// Yields connections as their handshakes complete. `unverified` limits the handshakes in progress.
fn incoming(
    listener: tokio::net::TcpListener,
    tls: Option<Tls>,
    (strangers, unverified): StrangerLimits,
    max_unverified: usize,
) -> impl futures::Stream<Item = Stream> {
    let open = move |socket: tokio::net::TcpStream, from: SocketAddr| {
        let is_added = (tls.is_none() || strangers.admit(from.ip()))
            && socket
                .set_nodelay(true)
                .and_then(|()| unverified.add(&socket, max_unverified))
                .is_ok();
        let (tls, strangers, unverified) = (tls.clone(), strangers.clone(), unverified.clone());
        async move {
            let socket = is_added.then_some(socket)?;
            let Some(tls) = tls else { return Some(Stream::from(socket)) };
            let stream = tls
                .accept(socket, Port::Nodes)
                .await
                .inspect_err(|_| drop(unverified.remove(from)))
                .ok()?;
            if stream.is_from_node() {
                strangers.forgive(from.ip());
            }
            Some(stream)
        }
    };
    futures::stream::unfold((listener, JoinSet::new(), open), |mut state| async move {
        let (listener, handshakes, open) = &mut state;
        let stream = loop {
            tokio::select! {
                biased;
                Some(ended) = handshakes.join_next() => if let Ok(Some(stream)) = ended {
                    break stream;
                },
                accepted = listener.accept() => match accepted {
                    Ok((socket, from)) => drop(handshakes.spawn(open(socket, from))),
                    Err(_) => tokio::time::sleep(ACCEPT_BACKOFF).await,
                },
            }
        };
        Some((stream, state))
    })
}
