//! The load generator: its threads, their clients, and the measurement window.
//!
//! Clients run on dedicated threads, each with its own runtime. On the request path, the threads
//! share nothing but a few counters.
mod arrivals;
mod client_loop;
mod window;

pub use arrivals::Arrivals;
pub use window::{Phase, Window};

use super::accounts::Accounts;
use super::books::Books;
use super::client::{Channels, Client, ClientError, Protocol};
use super::data::{Keys, Random, Values};
use super::mix::Mix;
use super::options::CellPlan;
use super::recorder::Recorder;
use super::routes::Regions;
use client_loop::ClientLoop;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinSet, LocalSet};
use troupe_terminal::CliError;

/// How long to wait for outstanding responses after a measurement ends.
const GRACE: Duration = Duration::from_secs(10);

/// The data that clients read and write, shared by all measurements of a cluster.
#[derive(Debug)]
pub struct Data {
    pub keys: Keys,
    /// As many accounts as there are keys.
    pub accounts: Accounts,
    pub values: Values,
    /// Id of the next write.
    pub next_write: AtomicU64,
    /// The instant that all times are relative to.
    pub origin: Instant,
}

impl LoadSetup {
    /// Returns the setup for one thread whose clients use all of `servers`.
    pub fn plain(servers: &crate::targets::Servers) -> Self {
        let (protocol, addresses) = (servers.protocol, servers.addresses.clone());
        Self {
            tls: servers.tls(),
            protocol,
            addresses,
            routes: None,
            threads: 1,
            grpc_connections: 1,
            seed: 1,
        }
    }
}

impl Data {
    /// Returns this many keys and accounts, with values of 256 bytes.
    pub fn plain(keys: u32) -> Arc<Self> {
        Self::of(Keys::new("", keys), Values::new(1, 256))
    }

    /// Returns `keys` with `values`, and as many accounts.
    pub fn of(keys: Keys, values: Values) -> Arc<Self> {
        Arc::new(Self {
            accounts: Accounts::new(Keys::others("", keys.count()), Vec::new()),
            keys,
            values,
            next_write: AtomicU64::new(1),
            origin: troupe_terminal::clock::now(),
        })
    }

    /// Returns the nanoseconds elapsed since the origin.
    #[must_use]
    pub fn now(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Allocates `count` unique write ids, and returns the first.
    pub fn write_ids(&self, count: u32) -> u64 {
        self.next_write.fetch_add(count.into(), Ordering::Relaxed)
    }
}

/// The servers to send load to, and the load generator's settings.
#[derive(Clone, Debug)]
pub struct LoadSetup {
    pub protocol: Protocol,
    /// `host:port` of each server.
    pub addresses: Vec<String>,
    pub tls: Option<Arc<troupe_actors::transport::tls::ClientConfig>>,
    /// The leader of each key, for clients that contact leaders directly.
    pub routes: Option<Arc<Regions>>,
    /// Number of load generator threads.
    pub threads: usize,
    /// Maximum number of gRPC connections.
    pub grpc_connections: usize,
    /// Seed for the random number generators.
    pub seed: u64,
}

/// A running load.
#[derive(Debug)]
pub struct Load {
    pub window: Arc<Window>,
    /// Set only for an open loop.
    pub arrivals: Option<Arc<Arrivals>>,
    stop: watch::Sender<bool>,
    threads: Vec<JoinHandle<(Recorder, Books)>>,
}

/// One thread's share of the load.
struct Share {
    setup: LoadSetup,
    plan: CellPlan,
    data: Arc<Data>,
    window: Arc<Window>,
    arrivals: Option<Arc<Arrivals>>,
    stopped: watch::Receiver<bool>,
    /// Indexes of this thread's clients.
    numbers: Vec<usize>,
}

impl Load {
    /// Connects all clients, then starts the warm-up.
    ///
    /// # Errors
    /// Fails if a server is unreachable.
    pub async fn start(
        setup: &LoadSetup,
        plan: CellPlan,
        data: &Arc<Data>,
    ) -> Result<Self, CliError> {
        let (stop, stopped) = watch::channel(false);
        let window = Arc::new(Window::default());
        let arrivals = plan.rate.map(|rate| Arc::new(Arrivals::new(rate)));
        let threads = setup.threads.min(plan.clients).max(1);
        let (mut handles, mut connected) = (Vec::new(), Vec::new());
        for thread in 0..threads {
            let share = Share {
                setup: setup.clone(),
                plan,
                data: Arc::clone(data),
                window: Arc::clone(&window),
                arrivals: arrivals.clone(),
                stopped: stopped.clone(),
                numbers: (thread..plan.clients).step_by(threads).collect(),
            };
            let (ready_tx, ready_rx) = oneshot::channel();
            let builder = std::thread::Builder::new().name(format!("load-{thread}"));
            let handle = builder.spawn(move || run_thread(share, ready_tx));
            handles.push(handle.map_err(|source| CliError::io("cannot start a thread", source))?);
            connected.push(ready_rx);
        }
        let load = Self { window, arrivals, stop, threads: handles };
        for ready_rx in connected {
            match ready_rx.await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => return Err(cannot_connect(&error.to_string())),
                Err(_) => return Err(cannot_connect("a thread exited")),
            }
        }
        load.window.set(Phase::WarmUp);
        if let Some(arrivals) = &load.arrivals {
            arrivals.start(data, &load.window)?;
        }
        Ok(load)
    }

    /// Stops the load and returns the measurements and the record of writes.
    ///
    /// # Errors
    /// Fails if a thread panicked.
    pub async fn stop(mut self) -> Result<(Recorder, Books), CliError> {
        self.end();
        let threads = std::mem::take(&mut self.threads);
        let joined = tokio::task::spawn_blocking(move || {
            threads.into_iter().map(JoinHandle::join).collect::<Result<Vec<_>, _>>()
        });
        let panicked = || CliError::Failed("a thread of the load generator panicked".to_owned());
        let parts = joined.await.map_err(|_| panicked())?.map_err(|_| panicked())?;
        let mut parts = parts.into_iter();
        let (mut recorder, mut books) = parts.next().ok_or_else(panicked)?;
        for (more, written) in parts {
            recorder.merge(&more);
            books.merge(written);
        }
        Ok((recorder, books))
    }

    fn end(&self) {
        self.window.set(Phase::Stopped);
        if let Some(arrivals) = &self.arrivals {
            arrivals.close();
        }
        let _ = self.stop.send(true);
    }
}

/// Dropping a load also stops its threads.
impl Drop for Load {
    fn drop(&mut self) {
        self.end();
    }
}

fn cannot_connect(why: &str) -> CliError {
    CliError::Failed(format!("clients cannot connect: {why}"))
}

type Connected = oneshot::Sender<Result<(), ClientError>>;

fn run_thread(share: Share, ready_tx: Connected) -> (Recorder, Books) {
    let measured = Rc::new(RefCell::new(Measured::default()));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime {
        Ok(runtime) => {
            LocalSet::new().block_on(&runtime, run(share, ready_tx, Rc::clone(&measured)))
        }
        Err(source) => drop(ready_tx.send(Err(ClientError::Connection(source)))),
    }
    let measured = measured.take();
    (measured.recorder, measured.books)
}

/// The measurements of one thread's clients.
#[derive(Default)]
struct Measured {
    recorder: Recorder,
    books: Books,
}

async fn run(share: Share, ready_tx: Connected, measured: Rc<RefCell<Measured>>) {
    let mix = Rc::new(RefCell::new(Mix::new(share.plan.workload, &share.data.keys)));
    let clients = match connect(&share).await {
        Ok(clients) => clients,
        Err(error) => return drop(ready_tx.send(Err(error))),
    };
    if ready_tx.send(Ok(())).is_err() {
        return;
    }
    let mut tasks = JoinSet::new();
    for (&number, client) in share.numbers.iter().zip(clients) {
        let seed = share.setup.seed ^ ((number as u64 + 1) << 32);
        let client = ClientLoop {
            client,
            space: share.plan.workload.space(),
            mix: Rc::clone(&mix),
            data: Arc::clone(&share.data),
            window: Arc::clone(&share.window),
            measured: Rc::clone(&measured),
            random: Random::new(seed),
        };
        match share.arrivals.clone() {
            None => tasks.spawn_local(client.closed()),
            Some(arrivals) => tasks.spawn_local(client.open(arrivals)),
        };
    }
    let mut stopped = share.stopped.clone();
    let given_up = async {
        let _ = stopped.wait_for(|stop| *stop).await;
        tokio::time::sleep(GRACE).await;
    };
    tokio::select! {
        () = async { while tasks.join_next().await.is_some() {} } => {}
        () = given_up => tasks.abort_all(),
    }
}

async fn connect(share: &Share) -> Result<Vec<Client>, ClientError> {
    let LoadSetup { protocol, addresses, routes, grpc_connections, threads, .. } = &share.setup;
    let count = grpc_connections.div_ceil(*threads).min(share.numbers.len());
    let channels = Channels::open(*protocol, addresses, count).await?;
    let mut clients = Vec::new();
    for &number in &share.numbers {
        clients.push(channels.client(number, (addresses, routes), share.setup.tls.as_ref()).await?);
    }
    Ok(clients)
}

#[cfg(test)]
mod tests;
