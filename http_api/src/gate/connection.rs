//! Connection timeouts and eviction. Clients have limited time to send a request and read its
//! response, and a new connection is always accepted.
//!
//! actix limits the time for the first request's headers and the gap before the next request, but
//! not the time for later headers or for reading a response. The gate therefore records each
//! connection's phase, and a periodic sweep closes those that are too slow. When all slots are
//! taken, a new connection evicts one that is idle or has stalled on a request or response body.
//!
//! Each HTTP/2 stream is a [`Connection`] of its own, with the same timeouts. Streams have
//! separate slots. One that is evicted or times out takes its whole socket with it.
use super::places::{Slot, Slots};
use super::waiting::EVICTION_GRACE;
use actix_web::dev::ServiceRequest;
use actix_web::rt::net::TcpStream;
use actix_web::{HttpMessage, HttpRequest};
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use std::io;
use std::net::{IpAddr, Shutdown};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use troupe_actors::client::access::{Account, Exceeded, Seat};
use troupe_actors::runtime::env::Env;
use troupe_actors::transport::tls::{Certificate, linger};
use troupe_config::HttpConfig;
use troupe_types::Moment;

const SWEEP_INTERVAL: Duration = Duration::from_millis(500);

/// How long a stopping node waits for the next request of an idle connection.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long an evicted connection has to close by itself.
const EVICTED_CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a client has to read the end of a response that a stream has queued.
const UNSENT_TIMEOUT: Duration = Duration::from_secs(10);

/// Number of probe-only connections that can be open before new ones evict them.
const MAX_PROBING: usize = 32;

/// Spare slots for clients that did not cause the overload: in total, and per address.
const MAX_SPARE: usize = 16;
const MAX_SPARE_EACH: usize = 4;

/// How much of a refused body is read for a stranger, or for a user with limits.
const MAX_DISCARDED_BYTES: u64 = 128 << 10;

/// A throttled request is not charged, so one with more input than this loses its connection.
const MAX_THROTTLED_BYTES: u64 = 8 << 10;

/// A body cannot be paused, so each version string in it is charged as this much input instead.
const VERSION_COST_BYTES: usize = 1 << 10;
/// Charging does not stop a body that has begun, so a user with limits may send only this many in one.
pub(super) const MAX_VERSION_LINES: u64 = 10_000;

/// What a connection is waiting for.
#[derive(Clone, Copy, Debug)]
pub enum Phase {
    /// Waiting for a request since the given time.
    Idle(Moment),
    /// Waiting for the node.
    Working,
    /// Waiting for the client to read more of a response.
    Sending {
        /// After this time, the connection may be evicted in favour of another.
        late: Moment,
        /// After this time, the connection is closed regardless.
        until: Moment,
    },
}

/// What the streams of one socket share.
struct SharedSocket {
    /// A duplicate socket handle, used to shut the connection down from outside.
    socket: std::net::TcpStream,
    address: Option<IpAddr>,
    certificate: OnceLock<Arc<Certificate>>,
    /// A number for the latest valid credential that it has carried; 0 before the first.
    credential: AtomicU64,
}

/// The gate's state for one client connection.
pub struct Connection {
    shared: Arc<SharedSocket>,
    /// For a stream: its slots, and the time under which they list it.
    stream_of: Option<(Arc<Slots>, Moment)>,
    phase: Mutex<Phase>,
    /// When the body that a handler is waiting for becomes overdue, in nanoseconds.
    body_late: AtomicU64,
    /// Woken when a handler starts waiting for its body, since it may run in a task of its own.
    pub(super) reader: AtomicWaker,
    env: Env,
    /// Serves only probes, because all other connections were busy when it was accepted.
    is_extra: bool,
    /// `None` once the connection has been evicted.
    place: Mutex<Option<Slot>>,
    /// Counts the connection against the limits of the user who sent the latest request.
    seat: Mutex<Option<Seat>>,
    /// Bytes from a stranger, or that arrived before it was known whose request they belong to.
    uncharged: AtomicU64,
    /// Whether the latest request came from a stranger, or from a user with limits.
    is_limited: AtomicBool,
    /// Whether the latest request was over a limit. Its bytes are not charged, or a client that keeps
    /// sending would never get out of debt.
    is_throttled: AtomicBool,
    /// The input since the previous request was served. Up to date only if the latest one is throttled.
    request_bytes: AtomicU64,
    /// The lines of the latest request's body that were charged extra.
    version_lines: AtomicU64,
}

impl Connection {
    fn new(shared: Arc<SharedSocket>, env: &Env, phase: Phase, place: Option<Slot>) -> Self {
        Self {
            shared,
            stream_of: None,
            phase: Mutex::new(phase),
            body_late: AtomicU64::new(Moment::NEVER.0),
            reader: AtomicWaker::new(),
            env: env.clone(),
            is_extra: false,
            place: Mutex::new(place),
            seat: Mutex::default(),
            uncharged: AtomicU64::new(0),
            is_limited: AtomicBool::new(false),
            is_throttled: AtomicBool::new(false),
            request_bytes: AtomicU64::new(0),
            version_lines: AtomicU64::new(0),
        }
    }

    /// Returns the connection or stream of `request`, or `None` if there is no socket, as in tests.
    pub(super) fn of(request: &HttpRequest) -> Option<Arc<Self>> {
        request.conn_data().cloned().or_else(|| request.extensions().get().cloned())
    }

    /// Records the certificate that the client has presented in the TLS handshake.
    pub(crate) fn identify(&self, certificate: &Arc<Certificate>) {
        self.shared.certificate.get_or_init(|| certificate.clone());
    }

    pub(super) fn certificate(&self) -> Option<&Arc<Certificate>> {
        self.shared.certificate.get()
    }

    /// Makes `account` the connection's user, and counts a request against its limits.
    pub(super) fn admit(&self, account: Option<&Arc<Account>>) -> Result<(), Exceeded> {
        self.is_limited.store(account.is_some_and(|it| it.is_limited()), Ordering::Relaxed);
        let bytes = self.uncharged.swap(0, Ordering::Relaxed);
        self.request_bytes.store(bytes, Ordering::Relaxed);
        self.version_lines.store(0, Ordering::Relaxed);
        let mut seat = self.seat.lock();
        let is_new = seat.as_ref().map(|it| Arc::as_ptr(it.account())) != account.map(Arc::as_ptr);
        if is_new {
            *seat = None;
            *seat = account.map(Seat::take).transpose()?;
        }
        let Some(account) = account else { return Ok(()) };
        let now = self.env.now();
        let admitted = account.admit(now).inspect(|()| account.charge_bytes(bytes, now));
        self.is_throttled.store(admitted.is_err(), Ordering::Relaxed);
        admitted
    }

    /// Moves the connection to a newer version of its user, even if that has no seat left.
    pub(super) fn follow(&self, account: &Arc<Account>) {
        if let Some(seat) =
            self.seat.lock().as_mut().filter(|seat| !Arc::ptr_eq(seat.account(), account))
        {
            *seat = Seat::force(account);
        }
    }

    pub(super) fn leave_seat(&self) {
        *self.seat.lock() = None;
        self.uncharged.store(0, Ordering::Relaxed);
        self.version_lines.store(0, Ordering::Relaxed);
        self.is_limited.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_limited(&self) -> bool {
        self.is_limited.load(Ordering::Relaxed)
    }

    /// Returns whether the rest of a refused body is not worth reading.
    pub(super) fn has_discarded_enough(&self) -> bool {
        self.uncharged.load(Ordering::Relaxed) > MAX_DISCARDED_BYTES && self.is_limited()
    }

    /// Remembers the number of a valid credential, and returns the previous one.
    pub(super) fn note_credential(&self, number: u64) -> u64 {
        self.shared.credential.swap(number, Ordering::Relaxed)
    }

    /// Charges bytes to the connection's user.
    pub(super) fn charge(&self, bytes: usize) {
        if let Some(seat) = &*self.seat.lock()
            && !self.is_throttled.load(Ordering::Relaxed)
        {
            seat.account().charge_bytes(bytes as u64, self.env.now());
        }
    }

    /// Like [`Connection::charge`], for input that may begin the next request.
    pub(super) fn charge_input(&self, bytes: usize) {
        // Chunk framing can make a stranger's small body any size.
        let is_stranger = self.is_limited() && self.seat.lock().is_none();
        match self.is_idle() || is_stranger {
            true => drop(self.uncharged.fetch_add(bytes as u64, Ordering::Relaxed)),
            false if self.is_throttled.load(Ordering::Relaxed) => {
                self.request_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
            }
            false => self.charge(bytes),
        }
    }

    /// Charges the `bytes` of a body that precede a version string, at which the socket has stopped.
    pub(super) fn charge_version_line(&self, bytes: usize) {
        self.version_lines.fetch_add(u64::from(bytes < VERSION_COST_BYTES), Ordering::Relaxed);
        self.charge_input(bytes.max(VERSION_COST_BYTES));
    }

    pub(super) fn has_too_many_version_lines(&self) -> bool {
        self.version_lines.load(Ordering::Relaxed) > MAX_VERSION_LINES && self.is_limited()
    }

    /// Returns when the connection became eligible for eviction, or `None` if it is not eligible.
    fn waits_since(&self, phase: Phase, now: Moment) -> Option<Moment> {
        let since = match phase {
            Phase::Idle(since) => since,
            Phase::Working => Moment(self.body_late.load(Ordering::Relaxed)),
            Phase::Sending { late, .. } => late,
        };
        (since <= now).then_some(since)
    }

    pub(super) fn is_idle(&self) -> bool {
        matches!(*self.phase.lock(), Phase::Idle(_))
    }

    /// Returns whether the node is waiting for a request, or for more of its body.
    pub(super) fn needs_input(&self) -> bool {
        self.is_idle() || self.waits_for_body()
    }

    pub(super) fn waits_for_body(&self) -> bool {
        self.body_late.load(Ordering::Relaxed) != Moment::NEVER.0
    }

    pub(super) fn client(&self) -> Option<IpAddr> {
        self.shared.address
    }

    pub(super) fn is_evicted(&self) -> bool {
        self.place.lock().is_none()
    }

    /// Evicts this connection if it has kept the node waiting since `then`. Otherwise returns since
    /// when it has, if it does.
    pub(super) fn evict_if_waiting(&self, then: Moment, now: Moment) -> Result<(), Option<Moment>> {
        // Held throughout, so that a request that begins meanwhile sees the eviction.
        let phase = self.phase.lock();
        match self.waits_since(*phase, now) {
            Some(since) if since <= then => {}
            later => return Err(later),
        }
        self.evict_in(*phase);
        Ok(())
    }

    fn evict_in(&self, phase: Phase) {
        drop(self.place.lock().take());
        let how = match phase {
            Phase::Sending { .. } => Shutdown::Both,
            // A request that has just arrived is answered as busy; one with an incomplete body fails.
            Phase::Idle(_) | Phase::Working => Shutdown::Read,
        };
        let _ = self.shared.socket.shutdown(how);
    }

    /// Returns whether the client has timed out.
    fn is_late(&self, now: Moment, timeout: Duration) -> bool {
        let timeout = if self.is_evicted() { EVICTED_CLOSE_TIMEOUT } else { timeout };
        match *self.phase.lock() {
            Phase::Idle(since) => now.since(since) > timeout,
            Phase::Working => false,
            Phase::Sending { until, .. } => now > until,
        }
    }

    /// Closes the socket so that its unsent data still arrives.
    pub(super) async fn linger(&self) {
        if let Ok(socket) = self.shared.socket.try_clone().and_then(TcpStream::from_std) {
            linger(socket).await;
        }
    }

    pub(super) fn shut_down(&self) {
        // Fails only if the client has already closed the connection.
        let _ = self.shared.socket.shutdown(Shutdown::Both);
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let Some((slots, since)) = &self.stream_of {
            slots.forget(*since, self);
        }
        // Charges the body of a refused request, which is read and discarded.
        self.charge(usize::try_from(self.uncharged.load(Ordering::Relaxed)).unwrap_or(usize::MAX));
    }
}

/// A guard held while a handler waits for more of the request body.
pub(super) struct BodyWait<'a>(&'a Connection);

impl<'a> BodyWait<'a> {
    /// Starts the wait. The connection may be evicted from `late` onwards.
    pub(super) fn begin(connection: &'a Connection, late: Moment) -> Self {
        connection.body_late.store(late.0, Ordering::Relaxed);
        connection.reader.wake();
        Self(connection)
    }
}

impl Drop for BodyWait<'_> {
    fn drop(&mut self) {
        self.0.body_late.store(Moment::NEVER.0, Ordering::Relaxed);
    }
}

/// A guard that marks a connection as in use until the response has been sent.
pub struct RequestGuard(Arc<Connection>);

impl RequestGuard {
    /// Marks the request's connection as busy. Returns `None` if there is no socket, as in tests.
    #[must_use]
    pub fn begin(request: &ServiceRequest) -> Option<Self> {
        Connection::of(request.request()).as_ref().map(Self::of)
    }

    pub(super) fn of(connection: &Arc<Connection>) -> Self {
        let turn = Self(connection.clone());
        turn.enter(Phase::Working);
        turn
    }

    /// Returns whether the connection has no regular slot. It then serves only a probe, and closes.
    pub(super) fn is_last(&self) -> bool {
        self.0.is_extra || self.0.is_evicted()
    }

    /// Returns whether the connection may stay open after this request has been throttled.
    pub(super) fn survives_throttling(&self) -> bool {
        self.0.seat.lock().is_some()
            && self.0.request_bytes.load(Ordering::Relaxed) <= MAX_THROTTLED_BYTES
    }

    pub(super) fn connection(&self) -> Arc<Connection> {
        self.0.clone()
    }

    /// Records what the connection is waiting for.
    pub fn enter(&self, phase: Phase) {
        *self.0.phase.lock() = phase;
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        let now = self.0.env.now();
        // A stream has no next request. It lasts until its response has left the node.
        self.enter(match self.0.stream_of.is_some() {
            true => {
                Phase::Sending { late: now.after(EVICTION_GRACE), until: now.after(UNSENT_TIMEOUT) }
            }
            false => Phase::Idle(now),
        });
    }
}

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
    pub(crate) max_watch_sockets: usize,
}

impl Connections {
    /// Creates an empty set with the limits in `config`.
    #[must_use]
    pub fn new(config: &HttpConfig, env: Env) -> Self {
        let max = config.max_connections * config.workers;
        let timeout = config.keep_alive + config.header_timeout;
        let [usual, spare, probing, streams] = [max, MAX_SPARE, MAX_PROBING, max].map(Slots::new);
        let open_files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        let max_watch_sockets = open_files
            .and_then(|files| usize::try_from(files / 8).ok())
            .unwrap_or(usize::MAX)
            .min(config.max_watches);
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
            max_watch_sockets,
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
        let shared =
            SharedSocket { socket, address, certificate: OnceLock::new(), credential: 0.into() };
        let now = self.env.now();
        let place = self.place(address, now);
        let places = place.0.clone();
        let mut connection =
            Connection::new(shared.into(), &self.env, Phase::Idle(now), Some(place));
        connection.is_extra = Arc::ptr_eq(&places, &self.probing);
        let connection = Arc::new(connection);
        places.note(now, &connection);
        Ok(connection)
    }

    /// Adds a stream of `parent`. At the limit, evicts a stream that has stalled. If there is none,
    /// the new stream gets no slot, and serves only a probe.
    pub(super) fn add_stream(&self, parent: &Connection) -> Arc<Connection> {
        let now = self.env.now();
        let place =
            if parent.is_extra || parent.is_evicted() { None } else { self.streams.take(now) };
        let mut stream = Connection::new(parent.shared.clone(), &self.env, Phase::Working, place);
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

    pub(super) fn are_draining(&self) -> bool {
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
