//! Opens a connection to another node.
//!
//! A name is resolved anew for each connection. Its records may be stale, and their addresses may
//! belong to other nodes by now, so all of them are tried and the greeting decides.
use super::channels::classify;
use super::greeting::{self, Greeted};
use super::link::actor::LinkParts;
use super::port::TransportError;
use super::relay::tunnel;
use super::tls::{self, Certificate, Stream, Traffic};
use super::wire::proto::node_client::NodeClient;
use super::wire::{MAX_MESSAGE_BYTES, proto};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hyper_util::rt::TokioIo;
use std::future::{Ready, ready};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::{TcpStream, lookup_host};
use tonic::codegen::Service;
use tonic::transport::{Channel, Endpoint, Uri};
use troupe_storage::error::with_causes;
use troupe_types::NodeId;

/// The head start that each address of a name has on the next.
const STAGGER: Duration = Duration::from_millis(50);

/// Whom a connection must lead to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Expect {
    /// Any server. It is not greeted.
    Anyone,
    /// Any node of this cluster.
    Member,
    /// The node of this cluster that advertises the address.
    Advertiser,
}

#[derive(Clone)]
pub(super) struct Dialed {
    pub(super) client: NodeClient<Channel>,
    /// `None` if this node has not joined, or the other is an older build or has not proved who it is.
    pub(super) greeted: Option<Greeted>,
    /// `None` if the connection leads through a relay.
    pub(super) socket: Option<SocketAddr>,
    certificate: Option<Arc<Certificate>>,
    /// Lives as long as the socket.
    traffic: Weak<Traffic>,
}

impl Dialed {
    pub(super) fn is_open(&self) -> bool {
        self.traffic.strong_count() > 0
    }
}

/// Connects to `address` (`host:port`). An error means that no request was sent.
pub(super) async fn dial(
    parts: &LinkParts,
    address: &str,
    expect: Expect,
) -> Result<Dialed, TransportError> {
    if let Some(node) = parts.directory.node_at(address) {
        parts.directory.doubt_link(node);
    }
    let sockets: Vec<SocketAddr> = lookup_host(parts.directory.way_to(address))
        .await
        .map_err(|error| unreachable(address, &error.to_string()))?
        .collect();
    dial_any(parts, address, sockets, expect).await
}

/// Connects to the node at `address` through a tunnel. `connect` gets the address of the node `relay`,
/// and connects to it directly. An error means that no request was sent.
pub(super) async fn dial_through<F: Future<Output = Result<Dialed, TransportError>>>(
    parts: &LinkParts,
    address: &str,
    relay: NodeId,
    connect: impl FnOnce(String) -> F,
) -> Result<Dialed, TransportError> {
    let ends = parts.directory.address_of(relay).zip(parts.directory.node_at(address));
    let (first, to) = ends.ok_or(TransportError::UnknownAddress)?;
    let opened = async {
        let client = connect(first).await.map_err(io::Error::other)?.client;
        let tunnel = tunnel::open(parts, client, to).await?;
        let handshake = |config| Stream::tunnel(config, tunnel, address);
        let stream = async {
            let stream = match &parts.tls {
                Some(tls) => tls.secure(|config| handshake(Some(config))).await,
                None => handshake(None).await,
            };
            Ok((stream?, Duration::ZERO))
        };
        open(parts, address, stream).await
    };
    let dialed =
        opened.await.map_err(|error| failed(&format!("{address} through node {relay}"), &error))?;
    greet(parts, address, dialed, Expect::Advertiser).await
}

/// Connects to whichever of `sockets`, to which `address` has resolved, is the first to meet `expect`.
pub(super) async fn dial_any(
    parts: &LinkParts,
    address: &str,
    sockets: Vec<SocketAddr>,
    expect: Expect,
) -> Result<Dialed, TransportError> {
    let mut attempts = FuturesUnordered::new();
    for (turn, socket) in (0_u32..).zip(sockets) {
        attempts.push(async move {
            tokio::time::sleep(STAGGER * turn).await;
            attempt(parts, address, socket, expect).await
        });
    }
    let mut failure = unreachable(address, "the name has no address");
    while let Some(result) = attempts.next().await {
        match result {
            Ok(dialed) => return Ok(dialed),
            // A refusal says more than a dead address.
            Err(_) if matches!(failure, TransportError::Refused { .. }) => {}
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

async fn attempt(
    parts: &LinkParts,
    address: &str,
    socket: SocketAddr,
    expect: Expect,
) -> Result<Dialed, TransportError> {
    let stream = handshake(parts, address, socket);
    let dialed = open(parts, address, stream).await.map_err(|it| failed(address, &it))?;
    greet(parts, address, Dialed { socket: Some(socket), ..dialed }, expect).await
}

async fn greet(
    parts: &LinkParts,
    address: &str,
    mut dialed: Dialed,
    expect: Expect,
) -> Result<Dialed, TransportError> {
    let cluster = parts.identity.cluster().get();
    if expect == Expect::Anyone || cluster == 0 {
        return Ok(dialed);
    }
    let greeting =
        match dialed.client.greet(parts.identity.request(proto::GreetCall { cluster })).await {
            Ok(greeting) => greeting.into_inner(),
            Err(status) if status.code() == tonic::Code::Unimplemented => return Ok(dialed),
            Err(status) => {
                return Err(match classify(&status) {
                    TransportError::Broken { why } => unreachable(address, &why),
                    refused => refused,
                });
            }
        };
    let greeted = greeting::accept(parts, greeting, dialed.certificate.as_ref())
        .map_err(|why| unreachable(address, &why))?;
    if let Some(Greeted { node, .. }) = &greeted
        && expect == Expect::Advertiser
        && node.grpc_address != address
    {
        let socket = dialed.socket.map_or_else(|| address.to_owned(), |it| it.to_string());
        let why = format!("{socket} is node {}, which advertises {}", node.id, node.grpc_address);
        return Err(unreachable(address, &why));
    }
    Ok(Dialed { greeted, ..dialed })
}

fn unreachable(address: &str, why: &str) -> TransportError {
    TransportError::Unreachable { why: format!("cannot connect to {address}: {why}") }
}

fn failed(address: &str, error: &io::Error) -> TransportError {
    unreachable(address, &tls::explain(error).unwrap_or_else(|| with_causes(error)))
}

/// Starts HTTP/2 on `stream`, without a greeting. It comes with a round trip, or zero if that is unknown.
async fn open(
    parts: &LinkParts,
    address: &str,
    stream: impl Future<Output = io::Result<(Stream, Duration)>>,
) -> io::Result<Dialed> {
    let options = &parts.options;
    let (stream, round_trip) = tokio::time::timeout(options.connect_timeout, stream).await??;
    // tonic cannot change the window for responses later, and links connect before distances are known.
    let window =
        options.window_for(parts.directory.distance_to_address(address).unwrap_or(round_trip));
    let (certificate, traffic) = (stream.certificate().cloned(), Arc::downgrade(&stream.traffic));
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(io::Error::other)?
        .initial_stream_window_size(window)
        .initial_connection_window_size(window.saturating_mul(2))
        .http2_keep_alive_interval(options.keepalive)
        .keep_alive_timeout(options.keepalive)
        .keep_alive_while_idle(true);
    let channel =
        endpoint.connect_with_connector(Once(Some(stream))).await.map_err(io::Error::other)?;
    let client = NodeClient::new(channel)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    Ok(Dialed { client, greeted: None, socket: None, certificate, traffic })
}

/// Returns a stream, and how long TCP's handshake took. With TLS, the certificate must name the host of
/// `address`.
async fn handshake(
    parts: &LinkParts,
    address: &str,
    socket: SocketAddr,
) -> io::Result<(Stream, Duration)> {
    let began = parts.env.now();
    let socket = TcpStream::connect(socket).await?;
    let round_trip = parts.env.now().since(began);
    socket.set_nodelay(true)?;
    let stream = match &parts.tls {
        Some(tls) => tls.connect(socket, address).await?,
        None => socket.into(),
    };
    Ok((stream, round_trip))
}

/// Gives a channel its only connection. tonic would otherwise reconnect without a greeting.
struct Once(Option<Stream>);

impl Service<Uri> for Once {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = Ready<io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        ready(self.0.take().map(TokioIo::new).ok_or_else(|| io::ErrorKind::NotConnected.into()))
    }
}
