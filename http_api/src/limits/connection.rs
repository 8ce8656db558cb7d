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
mod set;

pub use set::Connections;

use super::billing::Billing;
use super::places::{Slot, Slots};
use super::waiting::EVICTION_GRACE;
use actix_web::dev::ServiceRequest;
use actix_web::rt::net::TcpStream;
use actix_web::{HttpMessage, HttpRequest};
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use std::io::ErrorKind;
use std::net::{IpAddr, Shutdown};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use troupe_actors::runtime::env::Env;
use troupe_actors::transport::tls::{Certificate, linger};
use troupe_types::Moment;

/// How long an evicted connection has to close by itself.
const EVICTED_CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a client has to read the end of a response that a stream has queued.
const UNSENT_TIMEOUT: Duration = Duration::from_secs(10);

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
    env: Env,
}

/// The gate's state for one client connection.
pub struct Connection {
    /// Comes first, so that the last bytes are charged before the socket closes.
    pub(crate) billing: Billing,
    shared: Arc<SharedSocket>,
    /// For a stream: its slots, and the time under which they list it.
    stream_of: Option<(Arc<Slots>, Moment)>,
    phase: Mutex<Phase>,
    /// When the body that a handler is waiting for becomes overdue, in nanoseconds.
    body_late: AtomicU64,
    /// Woken when a handler starts waiting for its body, since it may run in a task of its own.
    pub(crate) reader: AtomicWaker,
    /// Serves only probes, because all other connections were busy when it was accepted.
    is_extra: bool,
    /// For a stream: whether the client has cancelled it.
    is_reset: AtomicBool,
    /// `None` once the connection has been evicted.
    place: Mutex<Option<Slot>>,
}

impl Connection {
    fn new(shared: Arc<SharedSocket>, phase: Phase, place: Option<Slot>) -> Self {
        Self {
            billing: Billing::new(shared.env.clone()),
            shared,
            stream_of: None,
            phase: Mutex::new(phase),
            body_late: AtomicU64::new(Moment::NEVER.0),
            reader: AtomicWaker::new(),
            is_extra: false,
            is_reset: AtomicBool::new(false),
            place: Mutex::new(place),
        }
    }

    /// Returns the connection or stream of `request`, or `None` if there is no socket, as in tests.
    pub(crate) fn of(request: &HttpRequest) -> Option<Arc<Self>> {
        request.conn_data().cloned().or_else(|| request.extensions().get().cloned())
    }

    /// Records the certificate that the client has presented in the TLS handshake.
    pub(crate) fn identify(&self, certificate: &Arc<Certificate>) {
        self.shared.certificate.get_or_init(|| certificate.clone());
    }

    pub(crate) fn certificate(&self) -> Option<&Arc<Certificate>> {
        self.shared.certificate.get()
    }

    /// Remembers the number of a valid credential, and returns the previous one.
    pub(crate) fn note_credential(&self, number: u64) -> u64 {
        self.shared.credential.swap(number, Ordering::Relaxed)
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

    pub(crate) fn is_idle(&self) -> bool {
        matches!(*self.phase.lock(), Phase::Idle(_))
    }

    /// Returns whether the node is waiting for a request, or for more of its body.
    pub(crate) fn needs_input(&self) -> bool {
        self.is_idle() || self.waits_for_body()
    }

    pub(crate) fn waits_for_body(&self) -> bool {
        self.body_late.load(Ordering::Relaxed) != Moment::NEVER.0
    }

    pub(crate) fn client(&self) -> Option<IpAddr> {
        self.shared.address
    }

    pub(crate) fn note_reset(&self) {
        self.is_reset.store(true, Ordering::Relaxed);
    }

    /// Returns whether the client is known to have cancelled its stream or closed its side of the socket.
    pub(crate) fn has_hung_up(&self) -> bool {
        // The socket does not block.
        let is_closed = match self.shared.socket.peek(&mut [0]) {
            Ok(length) => length == 0,
            Err(error) => !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted),
        };
        is_closed || self.is_reset.load(Ordering::Relaxed)
    }

    pub(crate) fn is_evicted(&self) -> bool {
        self.place.lock().is_none()
    }

    /// Evicts this connection if it has kept the node waiting since `then`. Otherwise returns since
    /// when it has, if it does.
    pub(crate) fn evict_if_waiting(&self, then: Moment, now: Moment) -> Result<(), Option<Moment>> {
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
    pub(crate) async fn linger(&self) {
        if let Ok(socket) = self.shared.socket.try_clone().and_then(TcpStream::from_std) {
            linger(socket).await;
        }
    }

    pub(super) fn shut_down(&self) {
        // Fails only if the client has already closed the connection.
        let _ = self.shared.socket.shutdown(Shutdown::Both);
    }
}

/// Closes the connection of `request`, so that its client gets no response.
pub fn hang_up(request: &HttpRequest) {
    Connection::of(request).inspect(|connection| connection.shut_down());
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let Some((slots, since)) = &self.stream_of {
            slots.forget(*since, self);
        }
    }
}

/// A guard held while a handler waits for more of the request body.
pub(crate) struct BodyWait<'a>(&'a Connection);

impl<'a> BodyWait<'a> {
    /// Starts the wait. The connection may be evicted from `late` onwards.
    pub(crate) fn begin(connection: &'a Connection, late: Moment) -> Self {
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

    pub(crate) fn of(connection: &Arc<Connection>) -> Self {
        let turn = Self(connection.clone());
        turn.enter(Phase::Working);
        turn
    }

    /// Returns whether the connection has no regular slot. It then serves only a probe, and closes.
    pub(crate) fn is_last(&self) -> bool {
        self.0.is_extra || self.0.is_evicted()
    }

    pub(crate) fn billing(&self) -> &Billing {
        &self.0.billing
    }

    pub(crate) fn connection(&self) -> Arc<Connection> {
        self.0.clone()
    }

    /// Records what the connection is waiting for.
    pub fn enter(&self, phase: Phase) {
        *self.0.phase.lock() = phase;
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        let now = self.0.shared.env.now();
        // A stream has no next request. It lasts until its response has left the node.
        self.enter(match self.0.stream_of.is_some() {
            true => {
                Phase::Sending { late: now.after(EVICTION_GRACE), until: now.after(UNSENT_TIMEOUT) }
            }
            false => Phase::Idle(now),
        });
    }
}
