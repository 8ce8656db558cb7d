//! A network whose other nodes are closures.
use crate::{OutgoingSnapshot, Transport, TransportError};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::sync::Mutex;
use troupe_runtime::observe::{Query, Report};
use troupe_types::pd::{PdRequest, PdResult};
use troupe_types::raft_message::RaftEnvelope;
use troupe_types::request::{RegionRequest, RegionResult};
use troupe_types::support::{SupportAnswer, SupportRequest};
use troupe_types::{Moment, NodeId, StoreId, TraceTags};

type Response<T> = BoxFuture<'static, Result<T, TransportError>>;
type RemoteRegions = dyn Fn(RegionRequest, Moment) -> Response<RegionResult> + Send + Sync;
type RemotePds = dyn Fn(&str, PdRequest) -> Response<PdResult> + Send + Sync;

/// Records Raft messages. By default there are no other nodes, so every call fails with
/// [`TransportError::UnknownAddress`].
#[derive(Default)]
pub struct FakeTransport {
    raft: Mutex<Vec<RaftEnvelope>>,
    regions: Option<Box<RemoteRegions>>,
    pds: Option<Box<RemotePds>>,
}

impl FakeTransport {
    /// Creates a network in which `serve` handles the requests to remote Regions.
    pub fn to_regions(
        serve: impl Fn(RegionRequest, Moment) -> Response<RegionResult> + Send + Sync + 'static,
    ) -> Self {
        Self { regions: Some(Box::new(serve)), ..Self::default() }
    }

    /// Creates a network in which `serve` handles the requests to the PD at each address.
    pub fn to_pds(
        serve: impl Fn(&str, PdRequest) -> Response<PdResult> + Send + Sync + 'static,
    ) -> Self {
        Self { pds: Some(Box::new(serve)), ..Self::default() }
    }

    /// Returns the Raft messages sent so far.
    pub fn raft_messages(&self) -> Vec<RaftEnvelope> {
        self.raft.lock().unwrap().clone()
    }
}

fn unknown_address<T: Send + 'static>() -> Response<T> {
    std::future::ready(Err(TransportError::UnknownAddress)).boxed()
}

impl Transport for FakeTransport {
    fn send_raft(&self, _: StoreId, messages: Vec<RaftEnvelope>, _: TraceTags) {
        self.raft.lock().unwrap().extend(messages);
    }

    fn send_snapshot(&self, _: StoreId, _: OutgoingSnapshot) -> Response<()> {
        unknown_address()
    }

    fn call_region(&self, request: RegionRequest, deadline: Moment) -> Response<RegionResult> {
        self.regions.as_ref().map_or_else(unknown_address, |serve| serve(request, deadline))
    }

    fn call_pd(&self, address: &str, request: PdRequest, _: Moment) -> Response<PdResult> {
        self.pds.as_ref().map_or_else(unknown_address, |serve| serve(address, request))
    }

    fn ask_support(
        &self,
        _: StoreId,
        _: SupportRequest,
        _: Moment,
    ) -> Response<Option<SupportAnswer>> {
        unknown_address()
    }

    fn inspect(&self, _: NodeId, _: Query, _: Moment) -> Response<Report> {
        unknown_address()
    }
}
