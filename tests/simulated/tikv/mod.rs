//! TiKV's protocol, message by message, in situations that the real clients in `tests/clients` cannot arrange.
mod br;
mod calls;
mod cdc;
mod coprocessor;
mod etcd;
mod flashback;
mod fuzz;
mod gc;
mod gets;
mod hostile;
mod import;
mod leader_groups;
mod limits;
mod listeners;
mod pd;
mod permissions;
mod protocol;
mod puts;
mod reads;
mod resource_groups;
mod rest;
mod routes;
mod shared_locks;
mod slow_calls;
mod takeover;
mod transactions;
mod workload;

use crate::cluster::{Cluster, SECOND, in_cluster, millis, plan, sleep};
use crate::transactions::key;
use bytes::Bytes;
use futures::StreamExt;
use futures::channel::mpsc;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use prost::Message;
use std::cell::{Cell, RefCell};
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::{Code, Status};
use troupe_actors::client::access::SharedAccess;
use troupe_actors::transport::clients::{ClientApi, Remote};
use troupe_config::{Config, TikvApi, TikvListener};
use troupe_grpc_api::proto::pdpb::UpdateGcSafePointRequest;
use troupe_grpc_api::proto::{kvrpcpb, metapb};
use troupe_grpc_api::{Gateway, GatewayParts};
use troupe_types::key::{raw_key, txn_key};
use troupe_types::{ClusterId, Key, NodeId};

const N1: NodeId = NodeId(1);

/// A cluster with a gateway on each node.
struct Wire {
    cluster: Rc<Cluster>,
    gateways: RefCell<Vec<Arc<Gateway>>>,
    config: Arc<Config>,
    access: SharedAccess,
    token: Cell<&'static str>,
    /// The port that gets requests, instead of the gRPC port.
    listener: Cell<Option<TikvListener>>,
    /// The `grpc-timeout` of requests.
    timeout: Cell<Option<Duration>>,
    traceparent: Cell<Option<&'static str>>,
    /// The connection of the next request. Each request leaves a new one here.
    remote: RefCell<Arc<Remote>>,
}

impl Deref for Wire {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

fn with_wire(test: impl AsyncFnOnce(&Wire)) {
    in_cluster(plan(1), |cluster| async move { test(&Wire::new(&cluster, TikvApi::V2)).await });
}

fn frame(message: &[u8]) -> Bytes {
    [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat().into()
}

/// Sends a request to the leader of a key: `tikv!(wire, key, "KvGet", GetRequest { .. } -> GetResponse)`.
macro_rules! tikv {
    ($wire:expr, $key:expr, $method:literal, $request:ident { $($fields:tt)* } -> $response:ty) => {{
        let (node, context) = $wire.route(&$key).await;
        #[allow(clippy::needless_update)]
        let request = $request { context, $($fields)*, ..Default::default() };
        $wire.call::<$response>(node, concat!("/tikvpb.Tikv/", $method), &request).await.unwrap()
    }};
}
use tikv;

impl Wire {
    fn new(cluster: &Rc<Cluster>, api: TikvApi) -> Self {
        let mut config = Config::default();
        config.cluster.tikv_api = api;
        // Staged uploads have no names, so tests can share a folder.
        config.node.data = vec![std::env::temp_dir()];
        config.storage.reserve = troupe_config::ByteSize::mib(0);
        let wire = Self {
            cluster: cluster.clone(),
            gateways: RefCell::default(),
            config: config.into(),
            access: SharedAccess::default(),
            token: Cell::new(""),
            listener: Cell::new(None),
            timeout: Cell::new(None),
            traceparent: Cell::new(None),
            remote: RefCell::default(),
        };
        wire.gateways.replace(wire.world.ids().into_iter().map(|it| wire.start(it)).collect());
        wire
    }

    fn start(&self, node: NodeId) -> Arc<Gateway> {
        let parts = GatewayParts {
            service: self.service(node),
            config: self.config.clone(),
            layers: Arc::default(),
            access: self.access.clone(),
            cluster: ClusterId(7),
            node,
            has_tls: false,
        };
        Gateway::start(parts, 0)
    }

    fn gateway(&self, node: NodeId) -> Arc<Gateway> {
        self.gateways.borrow()[node.get() as usize - 1].clone()
    }

    /// Crashes `node` with its gateway, and starts both again after `downtime`.
    async fn restart(&self, node: NodeId, downtime: Duration) {
        self.world.crash(node, 0);
        self.gateway(node).stop().await;
        sleep(downtime).await;
        self.world.start(node);
        self.until("the node starts", 10 * SECOND, || self.world.service(node).is_some()).await;
        self.gateways.borrow_mut()[node.get() as usize - 1] = self.start(node);
    }

    /// Starts a request with `first`, and returns once its response has begun.
    async fn open(&self, node: NodeId, path: &str, first: Bytes, is_last: bool) -> Stream {
        let (input, frames) = mpsc::unbounded();
        input.unbounded_send(first).unwrap();
        if is_last {
            input.close_channel();
        }
        Stream { input, output: self.send(node, path, frames).await }
    }

    /// Hands a request to the gateway at once.
    fn send(
        &self,
        node: NodeId,
        path: &str,
        frames: mpsc::UnboundedReceiver<Bytes>,
    ) -> impl Future<Output = http::Response<Body>> + use<> {
        let body = Body::new(StreamBody::new(frames.map(|it| Ok::<_, Status>(Frame::data(it)))));
        let mut request = http::Request::post(path)
            .version(http::Version::HTTP_2)
            .header("authorization", format!("Bearer {}", self.token.get()))
            .header("content-type", "application/grpc");
        if let Some(timeout) = self.timeout.get() {
            request = request.header("grpc-timeout", format!("{}m", timeout.as_millis()));
        }
        if let Some(header) = self.traceparent.get() {
            request = request.header("traceparent", header);
        }
        let port = match self.listener.get() {
            Some(listener) => self.gateway(node).at(listener),
            None => self.gateway(node),
        };
        port.call(request.body(body).unwrap(), self.remote.take())
    }

    async fn call<R: Message + Default>(
        &self,
        node: NodeId,
        path: &str,
        request: &impl Message,
    ) -> Result<R, Status> {
        self.open(node, path, frame(&request.encode_to_vec()), true).await.next().await
    }

    async fn route(&self, key: &Key) -> (NodeId, Option<kvrpcpb::Context>) {
        let (node, region) = (self.locate(key).await.1, self.shape(key));
        let region_epoch = Some(metapb::RegionEpoch {
            conf_ver: region.epoch.conf_ver,
            version: region.epoch.version,
        });
        let api_version = kvrpcpb::ApiVersion::V2.into();
        (
            node,
            Some(kvrpcpb::Context {
                region_id: region.id.get(),
                region_epoch,
                api_version,
                ..Default::default()
            }),
        )
    }

    /// Keeps the simulator's eager garbage collector from resolving locks.
    async fn hold_gc(&self) {
        let request = UpdateGcSafePointRequest { header: None, safe_point: 1 };
        self.call::<()>(N1, "/pdpb.PD/UpdateGCSafePoint", &request).await.unwrap();
    }

    async fn now(&self) -> u64 {
        self.timestamp().await.get()
    }
}

struct Stream {
    input: mpsc::UnboundedSender<Bytes>,
    output: http::Response<Body>,
}

impl Stream {
    /// Returns the next message, or the status at the end.
    async fn next<R: Message + Default>(&mut self) -> Result<R, Status> {
        match self.output.frame().await.map(|frame| frame.unwrap().into_data()) {
            Some(Ok(data)) => Ok(R::decode(&data[5..]).unwrap()),
            Some(Err(end)) => Err(Status::from_header_map(end.trailers_ref().unwrap()).unwrap()),
            None => Err(Status::from_header_map(self.output.headers()).unwrap()),
        }
    }
}
