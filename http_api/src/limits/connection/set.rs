//! All of a server's connections: gives each a slot, and closes those that have timed out.
use super::{Connection, Phase, SharedSocket};
use crate::limits::places::{Slot, Slots};
use actix_web::rt::net::TcpStream;
use std::io;
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use troupe_actors::runtime::env::Env;
use troupe_actors::runtime::open_files;
use troupe_config::HttpConfig;
use troupe_types::Moment;

const SWEEP_INTERVAL: Duration = Duration::from_millis(500);

/// How long a stopping node waits for the next request of an idle connection.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Number of probe-only connections that can be open before new ones evict them.
const MAX_PROBING: usize = 32;

/// Spare slots for clients that did not cause the overload: in total, and per address.
const MAX_SPARE: usize = 16;
const MAX_SPARE_EACH: usize = 4;

/// Tracks and limits a server's open connections.
pub struct Connections {
    /// Beyond this limit, a new connection evicts an idle or slow one.
    pub max: usize,
    /// Maximum time between two requests, including the second request's headers.
    timeout: Duration,
    env: Env,
    usual: Arc<Slots>,
    spare: Arc<Slots>,
    probing: Arc<Slots>,
    streams: Arc<Slots>,
    watches: Arc<Slots>,
    are_draining: AtomicBool,
    /// A watch with a socket of its own is refused once there are this many watches. It needs two file descriptors.
    max_watch_sockets: usize,
    /// With this many sockets open in any state, the server must accept no more.
    pub(crate) max_sockets: usize,
}

impl Connections {
    /// Creates an empty set with the limits in `config`.
    #[must_use]
    pub fn new(config: &HttpConfig, env: Env) -> Self {
        let sockets = config.sockets(open_files::limit());
        let max = sockets.http;
        let timeout = config.keep_alive + config.header_timeout;
        // The last quarter of the extra sockets is for connections that are still closing.
        let (spare, probing) =
            (MAX_SPARE.min(sockets.extra / 4), MAX_PROBING.min(sockets.extra / 2));
        // Streams need no descriptors.
        let streams = config.max_connections * config.workers;
        let [usual, spare, probing, streams] = [max, spare, probing, streams].map(Slots::new);
        Self {
            max,
            timeout,
            env,
            usual,
            spare,
            probing,
            streams,
            watches: Slots::new(config.max_watches),
            are_draining: AtomicBool::new(false),
            max_watch_sockets: sockets.watches,
            max_sockets: max + sockets.extra + sockets.watches,
        }
    }

    /// Exchanges the slot of `connection` for that of a watch, so that watches cannot keep requests out.
    /// Fails with the limit.
    pub(crate) fn move_to_watches(&self, connection: &Connection) -> Result<(), usize> {
        let limit =
            if connection.stream_of.is_some() { usize::MAX } else { self.max_watch_sockets };
        let slot = self.watches.take_free(limit)?;
        if let Some(place) = &mut *connection.place.lock() {
            *place = slot;
        }
        Ok(())
    }

    fn place(&self, client: Option<IpAddr>, now: Moment) -> Slot {
        let spare = || {
            let may_have_more = self.spare.of_client(client) < MAX_SPARE_EACH;
            may_have_more.then(|| self.spare.take(now)).flatten()
        };
        let place = self.usual.take(now).or_else(spare).or_else(|| self.probing.take(now));
        place.unwrap_or_else(|| self.probing.add())
    }

    /// Adds a connection. At the limit, evicts the one that has kept the node waiting longest.
    ///
    /// # Errors
    /// Fails if the process has run out of file descriptors.
    pub fn add(&self, socket: &TcpStream) -> io::Result<Arc<Connection>> {
        let address = socket.peer_addr().ok().map(|peer| peer.ip());
        let socket = socket.as_fd().try_clone_to_owned()?.into();
        let shared = SharedSocket {
            socket,
            address,
            certificate: OnceLock::new(),
            credential: 0.into(),
            env: self.env.clone(),
        };
        let now = self.env.now();
        let place = self.place(address, now);
        let places = place.0.clone();
        let mut connection = Connection::new(shared.into(), Phase::Idle(now), Some(place));
        connection.is_extra = Arc::ptr_eq(&places, &self.probing);
        let connection = Arc::new(connection);
        places.note(now, &connection);
        Ok(connection)
    }

    /// Adds a stream of `parent`. At the limit, evicts a stream that has stalled. If there is none,
    /// the new stream gets no slot, and serves only a probe.
    pub(crate) fn add_stream(&self, parent: &Connection) -> Arc<Connection> {
        let now = self.env.now();
        let place =
            if parent.is_extra || parent.is_evicted() { None } else { self.streams.take(now) };
        let mut stream = Connection::new(parent.shared.clone(), Phase::Working, place);
        stream.stream_of = Some((self.streams.clone(), now));
        let stream = Arc::new(stream);
        self.streams.note(now, &stream);
        stream
    }

    /// Makes each connection's next response its last, and waits a while for that. HTTP/1 has no other
    /// way to close a connection on which a request may be under way.
    pub(crate) async fn drain(&self) {
        self.are_draining.store(true, Ordering::Relaxed);
        let all_closed = async {
            loop {
                tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
                if self.usual.are_free() && self.spare.are_free() {
                    return;
                }
            }
        };
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, all_closed).await;
    }

    pub(crate) fn are_draining(&self) -> bool {
        self.are_draining.load(Ordering::Relaxed)
    }

    /// Periodically closes connections that have timed out. Runs for as long as the server does.
    pub async fn sweep(self: Arc<Self>) {
        let mut ticks = tokio::time::interval(SWEEP_INTERVAL);
        loop {
            ticks.tick().await;
            let now = self.env.now();
            let end_late = |connection: &Connection| {
                let is_late = connection.is_late(now, self.timeout);
                if is_late {
                    connection.shut_down();
                }
                is_late
            };
            for slots in [&self.usual, &self.spare, &self.probing, &self.streams] {
                slots.sweep(end_late);
            }
        }
    }
}
