//! A tunnel: a stream to a relay, which copies its bytes to and from a TCP connection to a third node.
use crate::channels::{Channels, Way};
use crate::link::actor::LinkParts;
use crate::link::stream::describe;
use crate::sender::Sender;
use crate::wire::proto::node_client::NodeClient;
use crate::wire::proto::{RelayChunk, RelayHead};
use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt, stream};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{future, io};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Status, Streaming};
use troupe_types::NodeId;

/// The size of a tunnel's buffers. HTTP/2 holds at most one window of input besides.
const BUFFER_BYTES: usize = 64 << 10;
/// The most pairs of nodes that one node relays for. Others choose another relay.
const MAX_PAIRS: usize = 64;
/// Enough for all connections from one node to another, and for those that they are replacing.
pub(crate) const MAX_TUNNELS_PER_PAIR: usize = 24;
/// A tunnel ends if its receiver takes no bytes for this long. A live node always reads its sockets.
const STALL: Duration = Duration::from_secs(10);

/// Opens a tunnel to node `to`, over a direct connection to a relay.
pub(crate) async fn open(
    parts: &LinkParts,
    mut relay: NodeClient<Channel>,
    to: NodeId,
) -> io::Result<DuplexStream> {
    let (near, far) = tokio::io::duplex(BUFFER_BYTES);
    let (reader, writer) = tokio::io::split(far);
    let (cluster, from_node) = (parts.identity.cluster().get(), parts.identity.node().get());
    let head = Some(RelayHead { cluster, from_node, to_node: to.get() });
    let first = future::ready(RelayChunk { head, data: Bytes::new() });
    let request = parts.identity.request(stream::once(first).chain(read_chunks(reader)));
    let opened = timeout(parts.options.connect_timeout * 2, relay.relay(request)).await?;
    let chunks = opened.map_err(|status| io::Error::other(describe(&status)))?.into_inner();
    tokio::spawn(async move {
        write_chunks(chunks, writer).await;
        // The tunnel may be the only user of this connection.
        drop(relay);
    });
    Ok(near)
}

/// The tunnels that this node carries for others.
pub(crate) struct Tunnels {
    parts: LinkParts,
    /// Show that a node of this cluster listens at an address.
    greeted: Arc<Channels>,
    /// Each tunnel holds a reference to the entry of its pair.
    pairs: Mutex<BTreeMap<(NodeId, NodeId), Weak<()>>>,
}

impl Tunnels {
    pub(crate) fn new(parts: LinkParts) -> Self {
        Self { greeted: Arc::new(Channels::new(&parts)), parts, pairs: Mutex::default() }
    }

    /// Connects `chunks` to the node that the first of them names, and returns that node's bytes.
    pub(crate) async fn carry(
        &self,
        sender: &Sender,
        mut chunks: Streaming<RelayChunk>,
    ) -> Result<impl Stream<Item = RelayChunk> + use<>, Status> {
        let opening = async {
            let head = chunks.message().await?.and_then(|chunk| chunk.head);
            let head = head.ok_or_else(|| Status::invalid_argument("the tunnel has no header"))?;
            let (from, to) = self.check(sender, &head)?;
            let place = self.take_place((from, to))?;
            Ok::<_, Status>((place, self.connect(to).await?))
        };
        let opened = timeout(self.parts.options.connect_timeout, opening).await;
        let (place, socket) =
            opened.map_err(|_| Status::unavailable("the relay cannot reach the node"))??;
        let (reader, writer) = socket.into_split();
        let upstream = tokio::spawn(write_chunks(chunks, writer));
        Ok(read_chunks(reader).take_until(async move {
            let _ = upstream.await;
            drop(place);
        }))
    }

    fn check(&self, sender: &Sender, head: &RelayHead) -> Result<(NodeId, NodeId), Status> {
        let (from, to) = (NodeId(head.from_node), NodeId(head.to_node));
        if !self.parts.identity.is_ours(head.cluster) || !sender.is(from) {
            return Err(Status::permission_denied("a relay serves only its cluster's nodes"));
        }
        if to == from || to == self.parts.identity.node() {
            return Err(Status::invalid_argument("a tunnel must lead to a third node"));
        }
        Ok((from, to))
    }

    fn take_place(&self, pair: (NodeId, NodeId)) -> Result<Arc<()>, Status> {
        let mut pairs = self.pairs.lock();
        pairs.retain(|_, place| place.strong_count() > 0);
        match pairs.get(&pair).and_then(Weak::upgrade) {
            Some(place) if Arc::strong_count(&place) <= MAX_TUNNELS_PER_PAIR => Ok(place),
            None if pairs.len() < MAX_PAIRS => {
                let place = Arc::new(());
                pairs.insert(pair, Arc::downgrade(&place));
                Ok(place)
            }
            Some(_) | None => Err(Status::resource_exhausted("the relay has too many tunnels")),
        }
    }

    /// Connects only to a socket at which `to` has answered a greeting, so a tunnel leads to no other service.
    async fn connect(&self, to: NodeId) -> Result<TcpStream, Status> {
        let unknown = || Status::not_found(format!("the relay knows no node {to}"));
        let address = self.parts.directory.address_of(to).ok_or_else(unknown)?;
        let dialed = self.greeted.dialed(&Way { via: None, address }).await;
        let dialed = dialed.map_err(|error| Status::unavailable(error.to_string()))?;
        let is_proven = dialed.greeted.is_some_and(|it| it.node.id == to);
        let socket = dialed.socket.filter(|_| is_proven).ok_or_else(unknown)?;
        let socket = TcpStream::connect(socket).await?;
        socket.set_nodelay(true)?;
        Ok(socket)
    }
}

/// Yields the bytes of `reader` until it ends or fails.
fn read_chunks(reader: impl AsyncRead + Unpin) -> impl Stream<Item = RelayChunk> {
    stream::unfold((reader, BytesMut::new()), |(mut reader, mut buffer)| async move {
        if buffer.capacity() < BUFFER_BYTES / 4 {
            buffer.reserve(BUFFER_BYTES);
        }
        reader.read_buf(&mut buffer).await.ok().filter(|read| *read > 0)?;
        Some((RelayChunk { head: None, data: buffer.split().freeze() }, (reader, buffer)))
    })
}

/// Writes `chunks` until either side ends or fails. The connection inside the tunnel reports that.
async fn write_chunks(mut chunks: Streaming<RelayChunk>, mut writer: impl AsyncWrite + Unpin) {
    while let Ok(Some(chunk)) = chunks.message().await
        && let Ok(Ok(())) = timeout(STALL, writer.write_all(&chunk.data)).await
    {}
    let _ = writer.shutdown().await;
}
