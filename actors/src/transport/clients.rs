//! The gRPC port also serves TiKV's clients. This is what their gateway sees of it.
use super::admission::UnverifiedConnections;
use super::tls::Certificate;
use crate::client::access::Strangers;
use crate::client::kv_service::ServiceError;
use futures::future::BoxFuture;
use std::any::Any;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use tonic::body::Body;
use tonic::codegen::http;
use troupe_types::{Class, Code};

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
    pub(super) is_admitted: Arc<AtomicBool>,
    pub(super) limits: OnceLock<StrangerLimits>,
    pub(super) socket: OnceLock<Option<TcpStream>>,
}

pub(super) type StrangerLimits = (Arc<Strangers>, Arc<UnverifiedConnections>);

impl Remote {
    /// Lifts the limits for strangers. The gateway must apply its own from now on.
    pub fn admit(&self) {
        self.is_admitted.store(true, Ordering::Relaxed);
        self.socket.get_or_init(|| {
            let ((strangers, unverified), address) = self.limits.get().zip(self.address)?;
            strangers.forgive(address.ip());
            unverified.remove(address)
        });
    }

    /// Closes a connection that has been admitted.
    pub fn close(&self) {
        if let Some(Some(socket)) = self.socket.get() {
            // Fails only if it is already closed.
            let _ = socket.shutdown(Shutdown::Both);
        }
    }
}

impl From<ServiceError> for tonic::Status {
    fn from(error: ServiceError) -> Self {
        let code = match (error.code, error.code.class()) {
            (Code::Unauthenticated, _) => tonic::Code::Unauthenticated,
            (Code::Forbidden | Code::PrefixForbidden, _) => tonic::Code::PermissionDenied,
            (Code::TooLarge | Code::RateLimited, _) => tonic::Code::ResourceExhausted,
            (Code::NotSupported, _) => tonic::Code::Unimplemented,
            (_, Class::Retry) => tonic::Code::Unavailable,
            (_, Class::Conflict) => tonic::Code::FailedPrecondition,
            (_, Class::BadInput) => tonic::Code::InvalidArgument,
            (_, Class::Unknown) => tonic::Code::Unknown,
            (_, Class::Fatal) => tonic::Code::Internal,
        };
        Self::new(code, error.to_string())
    }
}
