//! Puts the demo's nodes into three regions. They reach those of other regions through ports of this
//! process, which pass the bytes on after a delay.
use super::DemoError;
use super::plan::NodePlan;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::Instant;
use troupe_types::pd::homes::REGION_LABEL;

/// The region of each node. Five nodes are enough for a home in `eu` that survives a zone.
const REGIONS: [&str; 9] = ["eu", "us", "ap", "eu", "eu", "us", "us", "ap", "ap"];
const CHUNK_BYTES: usize = 64 << 10;
/// Bounds the bytes that are on their way in one direction of a connection.
const CHUNKS_IN_FLIGHT: usize = 1024;

fn region_of(plan: &NodePlan) -> &'static str {
    REGIONS[(plan.number as usize - 1) % REGIONS.len()]
}

fn round_trip(a: &str, b: &str) -> Duration {
    Duration::from_millis(match (a.min(b), a.max(b)) {
        ("eu", "us") => 80,
        ("ap", "us") => 160,
        ("ap", "eu") => 200,
        _ => 0,
    })
}

/// Labels the nodes, and starts the delays between them.
pub(super) fn separate(plans: &mut [NodePlan]) -> Result<(), DemoError> {
    let failed = |source| DemoError::Delays { source };
    let places =
        Vec::from_iter(plans.iter().map(|it| (region_of(it), it.config.node.grpc_address.clone())));
    let mut ways = Vec::new();
    for plan in plans {
        let (region, node) = (region_of(plan), &mut plan.config.node);
        node.labels.insert(REGION_LABEL.to_owned(), region.to_owned());
        node.labels.insert("zone".to_owned(), format!("{region}-{}", plan.number));
        for (other, address) in places.iter().filter(|(other, _)| *other != region) {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").map_err(failed)?;
            listener.set_nonblocking(true).map_err(failed)?;
            node.detours
                .insert(address.clone(), listener.local_addr().map_err(failed)?.to_string());
            ways.push((listener, address.clone(), round_trip(region, other) / 2));
        }
    }
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
    let all = futures::future::join_all(
        ways.into_iter().map(|(from, to, delay)| accept(from, to, delay)),
    );
    let thread = std::thread::Builder::new().name("delays".to_owned());
    thread.spawn(move || runtime.block_on(all)).map(drop).map_err(failed)
}

async fn accept(listener: std::net::TcpListener, to: String, delay: Duration) -> io::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    loop {
        match listener.accept().await {
            Ok((near, _)) => drop(tokio::spawn(connect(near, to.clone(), delay))),
            // The process may be out of file descriptors for a moment.
            Err(_) => tokio::time::sleep(delay).await,
        }
    }
}

async fn connect(near: TcpStream, to: String, delay: Duration) -> io::Result<()> {
    let far = TcpStream::connect(to).await?;
    near.set_nodelay(true).and(far.set_nodelay(true))?;
    let ((from_near, to_near), (from_far, to_far)) = (near.into_split(), far.into_split());
    tokio::try_join!(pass_on(from_near, to_far, delay), pass_on(from_far, to_near, delay)).map(drop)
}

async fn pass_on(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    delay: Duration,
) -> io::Result<()> {
    let (sender, mut on_their_way) = mpsc::channel(CHUNKS_IN_FLIGHT);
    let read = async move {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let count @ 1.. = from.read(&mut buffer).await? {
            let chunk = (Instant::now() + delay, buffer[..count].to_vec());
            sender.send(chunk).await.map_err(io::Error::other)?;
        }
        io::Result::Ok(())
    };
    let write = async move {
        while let Some((due, bytes)) = on_their_way.recv().await {
            tokio::time::sleep_until(due).await;
            to.write_all(&bytes).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}
