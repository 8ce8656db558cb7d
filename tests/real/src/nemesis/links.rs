//! Network fault injection. A proxy in front of each node identifies the dialling node by its
//! source address, and can block or delay each direction independently.
//!
//! Partitions are silent: as with packet loss, bytes are held up and arrive once the link heals.
//! [`Links::reset`] also breaks the connections, which a real partition may do too.
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use troupe_actors::runtime::env::Rngs;
use troupe_actors::runtime::real_env::SeededRngs;

/// A lossy link loses one in this many pieces of data.
const LOST_ONE_IN: u64 = 5;

/// State of one direction of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Flow {
    #[default]
    Open,
    /// Bytes are held until the link heals.
    Cut,
    /// Bytes are delayed by this duration.
    Slow(Duration),
    /// Packets get lost. TCP hides that, but each loss holds all bytes up for this duration.
    Lossy(Duration),
}

#[derive(Clone, Copy, Debug, Default)]
struct Link {
    flow: Flow,
    /// Incremented to break all connections on this link.
    resets: u64,
}

/// All links of a cluster. Nodes are numbered from 0.
pub struct Links {
    nodes: usize,
    links: Vec<watch::Sender<Link>>,
}

/// Returns the source address of connections from `node`.
#[must_use]
pub fn source_address(node: usize) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 1, 1 + u8::try_from(node).unwrap())
}

impl Links {
    /// Creates open links between `nodes` nodes.
    #[must_use]
    pub fn new(nodes: usize) -> Arc<Self> {
        let links = (0..nodes * nodes).map(|_| watch::Sender::new(Link::default())).collect();
        Arc::new(Self { nodes, links })
    }

    fn link(&self, from: usize, to: usize) -> &watch::Sender<Link> {
        &self.links[from * self.nodes + to]
    }

    /// Sets the state of the link from `from` to `to`.
    pub fn set(&self, from: usize, to: usize, flow: Flow) {
        self.link(from, to).send_modify(|link| link.flow = flow);
    }

    /// Breaks all connections that carry bytes from `from` to `to`.
    pub fn reset(&self, from: usize, to: usize) {
        self.link(from, to).send_modify(|link| link.resets += 1);
    }

    /// Opens all links.
    pub fn heal(&self) {
        for link in &self.links {
            link.send_modify(|link| link.flow = Flow::Open);
        }
    }

    /// Proxies connections from `listener` to `node`, which listens on `address`.
    pub async fn serve(self: Arc<Self>, listener: TcpListener, node: usize, address: SocketAddr) {
        loop {
            // If file descriptors run out, connections wait in the listen backlog.
            let Ok((stream, peer)) = listener.accept().await else {
                tokio::time::sleep(Duration::from_millis(10)).await;
                continue;
            };
            let from = (0..self.nodes).find(|node| peer.ip() == source_address(*node));
            let from = from.unwrap_or_else(|| panic!("unknown peer {peer}; is LD_PRELOAD set?"));
            tokio::spawn(self.clone().carry(stream, (from, node), address));
        }
    }

    async fn carry(
        self: Arc<Self>,
        dialler: TcpStream,
        (from, to): (usize, usize),
        address: SocketAddr,
    ) {
        let (there, back) = (self.link(from, to).subscribe(), self.link(to, from).subscribe());
        let Ok(node) = TcpStream::connect(address).await else { return };
        let _ = (dialler.set_nodelay(true), node.set_nodelay(true));
        let (dialler_reads, dialler_writes) = dialler.into_split();
        let (node_reads, node_writes) = node.into_split();
        // Close the connection as soon as either direction ends.
        tokio::select! {
            () = pump(dialler_reads, node_writes, there) => {}
            () = pump(node_reads, dialler_writes, back) => {}
        }
    }
}

/// Copies bytes until either side closes or the link is reset.
async fn pump(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, mut link: watch::Receiver<Link>) {
    let resets = link.borrow().resets;
    let mut broken = link.clone();
    let carry = async {
        let mut rng = SeededRngs::from_system().rng("losses");
        let mut bytes = vec![0; 64 << 10];
        loop {
            let Ok(count @ 1..) = from.read(&mut bytes).await else { return };
            let Ok(flow) = link.wait_for(|link| link.flow != Flow::Cut).await.map(|l| l.flow)
            else {
                return;
            };
            match flow {
                Flow::Slow(delay) => tokio::time::sleep(delay).await,
                Flow::Lossy(delay) if rng.between(0, LOST_ONE_IN) == 0 => {
                    tokio::time::sleep(delay).await
                }
                Flow::Lossy(_) | Flow::Open | Flow::Cut => {}
            }
            if to.write_all(&bytes[..count]).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = carry => {}
        _ = broken.wait_for(|link| link.resets != resets) => {}
    }
}
