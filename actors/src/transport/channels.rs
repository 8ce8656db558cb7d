//! Connections for requests that do not use a link: PD, support, traces and snapshots.
use super::link::actor::LinkParts;
use super::link::stream::{client, connect, describe};
use super::options::TransportOptions;
use super::port::TransportError;
use super::tls::Tls;
use super::wire::proto::node_client::NodeClient;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tonic::Code;
use tonic::transport::Channel;

/// One connection per address, opened on demand. Used only on the network runtime.
pub(super) struct Channels {
    options: TransportOptions,
    tls: Option<Tls>,
    open: Mutex<BTreeMap<String, Channel>>,
}

impl Channels {
    pub(super) fn new(parts: &LinkParts) -> Self {
        Self { options: parts.options, tls: parts.tls.clone(), open: Mutex::default() }
    }

    /// Returns a client for `address`, connecting if necessary.
    ///
    /// # Errors
    /// [`TransportError::Unreachable`] if connecting fails, in which case nothing was sent.
    pub(super) async fn client(
        &self,
        address: &str,
    ) -> Result<NodeClient<Channel>, TransportError> {
        let known = self.open.lock().get(address).cloned();
        let channel = match known {
            Some(channel) => channel,
            None => {
                let made = connect(address, &self.options, self.tls.as_ref()).await;
                let channel = made.map_err(|why| TransportError::Unreachable { why })?;
                self.open.lock().insert(address.to_owned(), channel.clone());
                channel
            }
        };
        Ok(client(channel))
    }

    /// Classifies a failed call, and discards the connection if it is broken.
    pub(super) fn failed(&self, address: &str, status: &tonic::Status) -> TransportError {
        let why = describe(status);
        match status.code() {
            Code::FailedPrecondition
            | Code::InvalidArgument
            | Code::ResourceExhausted
            | Code::PermissionDenied
            | Code::NotFound
            | Code::DataLoss
            | Code::Unimplemented => TransportError::Refused { why },
            _ => {
                self.open.lock().remove(address);
                TransportError::Broken { why }
            }
        }
    }
}
