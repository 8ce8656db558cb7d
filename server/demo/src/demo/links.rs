//! The links between the demo's nodes. They reach each other through ports of this process, which pass the
//! bytes on as a network of some [`Quality`] would. So the nodes' own timeouts, keepalives and relays react.
use super::plan::NodePlan;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use troupe_actors::runtime::env::{Rng, Rngs};
use troupe_actors::runtime::real_env::SeededRngs;

const CHUNK_BYTES: usize = 64 << 10;
/// Bounds the bytes that are on their way in one direction of a connection.
const CHUNKS_IN_FLIGHT: usize = 1024;
/// On a thin link, a chunk takes at most a second divided by this, so that connections take turns.
const TURNS_PER_SECOND: u64 = 50;
/// TCP resends a lost packet after this long, and doubles the time with each further loss.
const RETRANSMISSION: Duration = Duration::from_millis(200);
const MAX_LOSSES: u32 = 6;
/// A connection ends once its link has been cut for this long. Its nodes have long given up on it.
const PATIENCE: Duration = Duration::from_secs(30);

/// What is wrong with a link, in each direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Quality {
    pub is_cut: bool,
    pub delay: Duration,
    pub bytes_per_second: Option<u64>,
    pub loss_percent: u64,
}

/// One direction of a link, for all of its connections.
struct Wire {
    distance: Duration,
    quality: watch::Sender<Quality>,
    /// When a thin link will have carried the bytes that it has accepted.
    busy_until: Mutex<Instant>,
}

/// The wires, by the numbers of the node that sends and the one that receives.
pub(crate) struct Links(BTreeMap<(u32, u32), Arc<Wire>>);

impl Links {
    /// Leads the traffic between each two nodes through this process, if `distance` returns a delay for them.
    pub(super) fn start(
        plans: &mut [NodePlan],
        distance: impl Fn(&NodePlan, &NodePlan) -> Option<Duration>,
    ) -> io::Result<Self> {
        let mut wires = BTreeMap::new();
        for from in plans.iter() {
            for to in plans.iter().filter(|to| to.number != from.number) {
                let wire = distance(from, to).map(|distance| Arc::new(Wire::new(distance)));
                wires.extend(wire.map(|wire| ((from.number, to.number), wire)));
            }
        }
        let mut ports = Vec::new();
        for (&(from, to), out) in &wires {
            let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
            listener.set_nonblocking(true)?;
            let address = plans[to as usize - 1].config.node.grpc_address.clone();
            let detours = &mut plans[from as usize - 1].config.node.detours;
            detours.insert(address.clone(), listener.local_addr()?.to_string());
            ports.push(accept(listener, address, [out.clone(), wires[&(to, from)].clone()]));
        }
        if !ports.is_empty() {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let thread = std::thread::Builder::new().name("links".to_owned());
            thread.spawn(move || runtime.block_on(futures::future::join_all(ports)))?;
        }
        Ok(Self(wires))
    }

    /// Gives each link the quality that `of` returns for its two nodes.
    pub(crate) fn set(&self, of: impl Fn(u32, u32) -> Quality) {
        for (&(from, to), wire) in &self.0 {
            let quality = of(from, to);
            if wire.quality.send_replace(quality).bytes_per_second != quality.bytes_per_second {
                *wire.busy_until.lock() = Instant::now();
            }
        }
    }
}

async fn accept(
    listener: std::net::TcpListener,
    to: String,
    wires: [Arc<Wire>; 2],
) -> io::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    loop {
        match listener.accept().await {
            Ok((near, _)) => drop(tokio::spawn(connect(near, to.clone(), wires.clone()))),
            // The process may be out of file descriptors for a moment.
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn connect(near: TcpStream, to: String, [out, back]: [Arc<Wire>; 2]) -> io::Result<()> {
    out.until_whole().await?;
    let far = TcpStream::connect(to).await?;
    near.set_nodelay(true).and(far.set_nodelay(true))?;
    let ((from_near, to_near), (from_far, to_far)) = (near.into_split(), far.into_split());
    tokio::try_join!(out.carry(from_near, to_far), back.carry(from_far, to_near)).map(drop)
}

impl Wire {
    fn new(distance: Duration) -> Self {
        let quality = watch::Sender::new(Quality::default());
        Self { distance, quality, busy_until: Mutex::new(Instant::now()) }
    }

    async fn until_whole(&self) -> io::Result<()> {
        let mut changes = self.quality.subscribe();
        timeout(PATIENCE, changes.wait_for(|it| !it.is_cut)).await?.map_err(io::Error::other)?;
        Ok(())
    }

    async fn carry(&self, mut from: OwnedReadHalf, mut to: OwnedWriteHalf) -> io::Result<()> {
        let (sender, mut on_their_way) = mpsc::channel(CHUNKS_IN_FLIGHT);
        let read = async move {
            let mut buffer = vec![0; CHUNK_BYTES];
            let mut rng = SeededRngs::from_system().rng("losses");
            loop {
                // The end of a connection is delayed like its bytes, and so is its failure.
                let count = from.read(&mut buffer).await.unwrap_or(0);
                let mut rest = &buffer[..count];
                loop {
                    let (taken, sent) = self.send(rest.len(), &mut *rng).await;
                    sender.send((sent, rest[..taken].to_vec())).await.map_err(io::Error::other)?;
                    rest = &rest[taken..];
                    if rest.is_empty() {
                        break;
                    }
                }
                if count == 0 {
                    return io::Result::Ok(());
                }
            }
        };
        let write = async move {
            while let Some((sent, bytes)) = on_their_way.recv().await {
                self.until_arrival(sent).await?;
                to.write_all(&bytes).await?;
            }
            to.shutdown().await
        };
        tokio::try_join!(read, write).map(drop)
    }

    /// Puts up to `bytes` on the wire. Returns how many, and when they leave without being lost.
    async fn send(&self, mut bytes: usize, rng: &mut dyn Rng) -> (usize, Instant) {
        let quality = *self.quality.borrow();
        if let Some(rate) = quality.bytes_per_second {
            bytes = bytes.min(usize::try_from(rate / TURNS_PER_SECOND).unwrap_or(usize::MAX));
            let end = {
                let mut busy_until = self.busy_until.lock();
                let takes = Duration::from_micros(bytes as u64 * 1_000_000 / rate);
                *busy_until = Instant::now().max(*busy_until) + takes;
                *busy_until
            };
            sleep_until(end).await;
        }
        let is_lost = |_: &u32| rng.between(0, 100) < quality.loss_percent;
        let stall = (0..MAX_LOSSES).take_while(is_lost).map(|nth| RETRANSMISSION * (1 << nth));
        (bytes, Instant::now() + stall.sum::<Duration>())
    }

    /// A fault also applies to the bytes that are on their way, and so does its end.
    async fn until_arrival(&self, sent: Instant) -> io::Result<()> {
        let mut changes = self.quality.subscribe();
        loop {
            let quality = *changes.borrow_and_update();
            let due = sent + self.distance + quality.delay;
            if quality.is_cut {
                self.until_whole().await?;
            } else if due <= Instant::now() || timeout_at(due, changes.changed()).await.is_err() {
                return Ok(());
            }
        }
    }
}
