//! The gRPC port also serves TiKV's clients. This is what their gateway sees of it.
use super::Strangers;
use super::tls::{Certificate, Stream, Traffic};
use super::unverified::UnverifiedConnections;
use crate::node::Presence;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::any::Any;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use tonic::body::Body;

/// Serves all requests other than those between nodes.
pub trait ClientApi: Send + Sync + 'static {
    /// Must not block: other nodes' messages may be waiting on this thread.
    fn call(
        &self,
        request: http::Request<Body>,
        remote: Arc<Remote>,
    ) -> BoxFuture<'static, http::Response<Body>>;
}

/// The other end of a connection.
#[derive(Default)]
pub struct Remote {
    pub address: Option<SocketAddr>,
    pub certificate: Option<Arc<Certificate>>,
    /// Whatever the gateway keeps for the life of the connection.
    pub state: OnceLock<Arc<dyn Any + Send + Sync>>,
    pub traffic: Arc<Traffic>,
    /// Set while a node that has introduced itself is at the other end.
    pub(super) presence: Mutex<Option<Presence>>,
    is_member: AtomicBool,
    is_admitted: AtomicBool,
    is_closed: AtomicBool,
    /// A second handle to the socket, and the limits that count it. The simulator has neither.
    socket: Option<(Arc<TcpStream>, StrangerLimits)>,
}

pub(super) type StrangerLimits = (Arc<Strangers>, Arc<UnverifiedConnections>);

impl Remote {
    pub(super) fn new(
        stream: &Stream,
        address: SocketAddr,
        socket: Arc<TcpStream>,
        limits: StrangerLimits,
    ) -> Self {
        Self {
            address: Some(address),
            certificate: stream.certificate().cloned(),
            traffic: stream.traffic.clone(),
            socket: Some((socket, limits)),
            ..Self::default()
        }
    }

    /// Lifts the limits for strangers. The gateway must apply its own from now on.
    pub fn admit(&self) {
        if !self.is_admitted.swap(true, Ordering::Relaxed)
            && let Some(((socket, (strangers, unverified)), address)) =
                self.socket.as_ref().zip(self.address)
        {
            self.traffic.limit_input(None);
            strangers.forgive(address.ip());
            unverified.remove(socket);
        }
    }

    /// Records that the connection has carried a request from a member of the cluster.
    pub(super) fn admit_member(&self) {
        if !self.is_member.swap(true, Ordering::Relaxed)
            && let Some((socket, (_, unverified))) = &self.socket
        {
            unverified.remove(socket);
        }
    }

    pub(super) fn is_member(&self) -> bool {
        self.is_member.load(Ordering::Relaxed)
    }

    /// Closes the connection.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        *self.presence.lock() = None;
        if let Some((socket, _)) = &self.socket {
            // Fails only if it is already closed.
            let _ = socket.shutdown(Shutdown::Both);
        }
    }

    /// Returns whether the connection has ended.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }
}
