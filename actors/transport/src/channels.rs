//! Connections for requests that do not use a link: PD, support, traces and snapshots.
use super::dial::{Dialed, Expect, dial, dial_through};
use super::link::actor::LinkParts;
use super::link::stream::describe;
use super::ordered::Streams;
use super::port::TransportError;
use super::runtime::Identity;
use super::wire::proto::node_client::NodeClient;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tonic::Code;
use tonic::transport::Channel;
use troupe_types::{Moment, NodeId};

pub(super) type Dialing = Shared<BoxFuture<'static, Result<Dialed, TransportError>>>;

/// A connection is idle once it has had no new call for this long.
const IDLE: Duration = Duration::from_secs(10);

/// A path to an address. Those through a relay sort last.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Way {
    pub(super) via: Option<NodeId>,
    pub(super) address: String,
}

pub(super) struct Connection {
    pub(super) dialing: Dialing,
    /// The time of the latest call.
    used: Moment,
    pub(super) streams: Streams,
}

/// One connection per path, opened on demand. Used only on the network runtime.
pub(super) struct Channels {
    parts: LinkParts,
    expect: Expect,
    open: Mutex<BTreeMap<Way, Connection>>,
}

impl Channels {
    pub(super) fn new(parts: &LinkParts) -> Self {
        Self { parts: parts.clone(), expect: Expect::Advertiser, open: Mutex::default() }
    }

    /// Creates connections that lead to whoever listens at an address.
    pub(super) fn without_greeting(parts: &LinkParts) -> Self {
        Self { expect: Expect::Anyone, ..Self::new(parts) }
    }

    pub(super) const fn identity(&self) -> &Identity {
        &self.parts.identity
    }

    pub(super) fn is_connected(&self, way: &Way) -> bool {
        let open = self.open.lock();
        matches!(open.get(way).and_then(|it| it.dialing.peek()), Some(Ok(dialed)) if dialed.is_open())
    }

    /// Returns a client for `way`, connecting if necessary.
    ///
    /// # Errors
    /// Fails if connecting does, in which case nothing was sent.
    pub(super) async fn client(
        self: &Arc<Self>,
        way: &Way,
    ) -> Result<NodeClient<Channel>, TransportError> {
        Ok(self.dialed(way).await?.client)
    }

    pub(super) fn dialed(self: &Arc<Self>, way: &Way) -> Dialing {
        self.with_connection(way, |it| it.dialing.clone())
    }

    /// Callers share one attempt, which outlasts them: a resolver may take longer than any of them waits.
    pub(super) fn with_connection<T>(
        self: &Arc<Self>,
        way: &Way,
        call: impl FnOnce(&mut Connection) -> T,
    ) -> T {
        let (mut open, now) = (self.open.lock(), self.parts.env.now());
        if let Some(known) = open.get_mut(way)
            && known.dialing.peek().is_none_or(|ended| ended.as_ref().is_ok_and(Dialed::is_open))
        {
            known.used = now;
            return call(known);
        }
        let (this, Way { via, address }) = (self.clone(), way.clone());
        let dialing = async move {
            let Some(relay) = via else { return dial(&this.parts, &address, this.expect).await };
            // The tunnel shares a connection only with traffic of its own kind.
            let connect = |address| this.dialed(&Way { via: None, address });
            dial_through(&this.parts, &address, relay, connect).await
        };
        let dialing = dialing.boxed().shared();
        tokio::spawn(dialing.clone());
        let mut connection = Connection { dialing, used: now, streams: Streams::default() };
        let result = call(&mut connection);
        open.insert(way.clone(), connection);
        result
    }

    /// Frees the relays of tunnels that are no longer used. Calls in progress still finish.
    pub(super) fn close_idle_tunnels(&self) {
        let (mut open, now) = (self.open.lock(), self.parts.env.now());
        if open.last_key_value().is_some_and(|(way, _)| way.via.is_some()) {
            open.retain(|way, it| way.via.is_none() || now.since(it.used) < IDLE);
        }
    }

    /// Also closes direct connections. Each would cost two sockets and their pings for ever.
    pub(super) fn close_idle(&self) {
        let now = self.parts.env.now();
        self.open.lock().retain(|_, it| now.since(it.used) < IDLE);
    }

    /// Classifies a failed call, and discards the connection if it is broken.
    pub(super) fn failed(&self, way: &Way, status: &tonic::Status) -> TransportError {
        let error = classify(status);
        if matches!(error, TransportError::Broken { .. }) {
            self.open.lock().remove(way);
        }
        error
    }
}

/// Tells a call that the receiver has refused from one whose connection broke.
pub(super) fn classify(status: &tonic::Status) -> TransportError {
    let why = describe(status);
    match status.code() {
        Code::FailedPrecondition
        | Code::InvalidArgument
        | Code::ResourceExhausted
        | Code::PermissionDenied
        | Code::NotFound
        | Code::DataLoss
        | Code::Unimplemented => TransportError::Refused { why },
        _ => TransportError::Broken { why },
    }
}
