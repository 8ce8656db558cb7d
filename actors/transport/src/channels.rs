//! Connections for requests that do not use a link: PD, support, traces and snapshots.
use super::dial::{Dialed, Expect, dial};
use super::link::actor::LinkParts;
use super::link::stream::describe;
use super::port::TransportError;
use super::wire::proto::node_client::NodeClient;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tonic::Code;
use tonic::transport::Channel;

type Dialing = Shared<BoxFuture<'static, Result<Dialed, TransportError>>>;

/// One connection per address, opened on demand. Used only on the network runtime.
pub(super) struct Channels {
    parts: LinkParts,
    expect: Expect,
    open: Mutex<BTreeMap<String, Dialing>>,
}

impl Channels {
    pub(super) fn new(parts: &LinkParts) -> Self {
        Self { parts: parts.clone(), expect: Expect::Advertiser, open: Mutex::default() }
    }

    /// Creates connections that lead to whoever listens at an address.
    pub(super) fn without_greeting(parts: &LinkParts) -> Self {
        Self { expect: Expect::Anyone, ..Self::new(parts) }
    }

    pub(super) fn is_connected(&self, address: &str) -> bool {
        let open = self.open.lock();
        matches!(open.get(address).and_then(|it| it.peek()), Some(Ok(dialed)) if dialed.is_open())
    }

    /// Returns a client for `address`, connecting if necessary.
    ///
    /// # Errors
    /// Fails if connecting does, in which case nothing was sent.
    pub(super) async fn client(
        &self,
        address: &str,
    ) -> Result<NodeClient<Channel>, TransportError> {
        Ok(self.dialing(address).await?.client)
    }

    /// Callers share one attempt, which outlasts them: a resolver may take longer than any of them waits.
    fn dialing(&self, address: &str) -> Dialing {
        let mut open = self.open.lock();
        if let Some(known) = open.get(address)
            && known.peek().is_none_or(|ended| ended.as_ref().is_ok_and(Dialed::is_open))
        {
            return known.clone();
        }
        let (parts, to, expect) = (self.parts.clone(), address.to_owned(), self.expect);
        let dialing = async move { dial(&parts, &to, expect).await }.boxed().shared();
        tokio::spawn(dialing.clone());
        open.insert(address.to_owned(), dialing.clone());
        dialing
    }

    /// Classifies a failed call, and discards the connection if it is broken.
    pub(super) fn failed(&self, address: &str, status: &tonic::Status) -> TransportError {
        let error = classify(status);
        if matches!(error, TransportError::Broken { .. }) {
            self.open.lock().remove(address);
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
