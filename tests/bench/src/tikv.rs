//! A minimal client for TiKV's raw API V2, in keyspace 0. It sends each request to its key's leader.
mod batch;
mod pdpb {
    tonic::include_proto!("pdpb");
}
mod tikvpb {
    tonic::include_proto!("tikvpb");
}

use crate::client::{ClientError, Protocol};
use crate::grpc::{Connection, channel};
use batch::BatchStream;
use bytes::Bytes;
use pdpb::pd_client::PdClient;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;
use tikvpb::batched_request::Command;
use tikvpb::batched_response::Reply;
use tikvpb::tikv_client::TikvClient;
use tikvpb::{Context, RawGetRequest, RawPutRequest};
use tonic::transport::Channel;
use troupe_types::key::{decode_ordered, raw_key};

const API_V2: i32 = 2;
/// Attempts per request. Only Region errors are retried; the time counts towards the latency.
const MAX_ATTEMPTS: u32 = 100;
const BACKOFF: Duration = Duration::from_millis(20);

/// The connections and routes that the clients of one thread share.
pub struct Router {
    /// Locked while a client refreshes the routes.
    pd: tokio::sync::Mutex<PdClient<Channel>>,
    pd_request: pdpb::Request,
    /// By store id. The set of stores does not change during a run.
    stores: BTreeMap<u64, Transport>,
    /// Each Region's decoded start key and request context, in key order.
    routes: RefCell<Vec<(Bytes, Context)>>,
}

enum Transport {
    Unary(Vec<Connection>),
    Batch(BatchStream),
}

impl Router {
    /// Connects to every store that the PD at `address` lists. Unary calls divide `connections`
    /// among the stores, rounding up. Batches use one stream per store.
    pub async fn connect(
        protocol: Protocol,
        address: &str,
        connections: usize,
    ) -> Result<Self, ClientError> {
        let mut pd = PdClient::new(channel(address).await?);
        let request =
            |cluster_id| pdpb::Request { header: Some(pdpb::RequestHeader { cluster_id }) };
        let members = pd.get_members(request(0)).await?.into_inner();
        let pd_request = request(check_header(members.header)?);
        let listed = pd.get_all_stores(pd_request).await?.into_inner();
        check_header(listed.header)?;
        let mut stores = BTreeMap::new();
        for store in &listed.stores {
            let count = connections.div_ceil(listed.stores.len());
            stores.insert(store.id, Transport::open(protocol, &store.address, count).await?);
        }
        let router = Self { pd: pd.into(), pd_request, stores, routes: RefCell::default() };
        router.refresh().await?;
        Ok(router)
    }

    /// Writes `value`. The number of the `client` selects the connection.
    pub async fn put(&self, client: usize, key: &[u8], value: Bytes) -> Result<(), ClientError> {
        let put = |context, key| Command::Put(RawPutRequest { context, key, value: value.clone() });
        match self.call(client, key, put).await? {
            Reply::Put(_) => Ok(()),
            Reply::Get(_) => Err(failed("RawPut received a RawGet response")),
        }
    }

    /// Reads `key` linearizably. Returns `None` if it does not exist.
    pub async fn get(&self, client: usize, key: &[u8]) -> Result<Option<Bytes>, ClientError> {
        let get = |context, key| Command::Get(RawGetRequest { context, key });
        match self.call(client, key, get).await? {
            Reply::Get(reply) => Ok((!reply.not_found).then_some(reply.value)),
            Reply::Put(_) => Err(failed("RawGet received a RawPut response")),
        }
    }

    async fn call(
        &self,
        client: usize,
        key: &[u8],
        command: impl Fn(Option<Context>, Bytes) -> Command,
    ) -> Result<Reply, ClientError> {
        let key = raw_key(0, key);
        let mut last_error = None;
        for _ in 0..MAX_ATTEMPTS {
            if let Some((store, context)) = self.locate(&key) {
                let reply = store.call(client, command(Some(context), key.clone())).await?;
                let (region_error, error) = match &reply {
                    Reply::Get(get) => (&get.region_error, &get.error),
                    Reply::Put(put) => (&put.region_error, &put.error),
                };
                match region_error {
                    Some(error) => last_error = Some(error.message.clone()),
                    None if error.is_empty() => return Ok(reply),
                    None => return Err(failed(error)),
                }
            }
            self.refresh().await?;
            tokio::time::sleep(BACKOFF).await;
        }
        let reason = last_error.as_deref().unwrap_or("PD lists no leader for the key");
        Err(failed(&format!("Region error after {MAX_ATTEMPTS} attempts: {reason}")))
    }

    fn locate(&self, key: &Bytes) -> Option<(&Transport, Context)> {
        let routes = self.routes.borrow();
        let index = routes.partition_point(|(start, _)| start[..] <= key[..]).checked_sub(1)?;
        let context = routes[index].1;
        Some((self.stores.get(&context.peer?.store_id)?, context))
    }

    /// Reloads the routes, unless another client is already doing so.
    async fn refresh(&self) -> Result<(), ClientError> {
        let Ok(mut pd) = self.pd.try_lock() else { return Ok(()) };
        let scanned = pd.scan_regions(self.pd_request).await?.into_inner();
        check_header(scanned.header)?;
        let routes: Option<Vec<_>> = scanned.regions.into_iter().map(route).collect();
        self.routes.replace(routes.ok_or_else(|| failed("PD listed a malformed Region"))?);
        Ok(())
    }
}

impl Transport {
    async fn open(protocol: Protocol, address: &str, count: usize) -> Result<Self, ClientError> {
        if protocol == Protocol::TikvBatch {
            return Ok(Self::Batch(BatchStream::open(TikvClient::new(channel(address).await?))));
        }
        let mut connections = Vec::new();
        for _ in 0..count {
            connections.push(Connection::open(address).await?);
        }
        Ok(Self::Unary(connections))
    }

    async fn call(&self, client: usize, command: Command) -> Result<Reply, ClientError> {
        let tikv = match self {
            Self::Batch(stream) => return stream.call(command).await,
            Self::Unary(connections) => &connections[client % connections.len()],
        };
        Ok(match command {
            Command::Get(get) => Reply::Get(tikv.call("/tikvpb.Tikv/RawGet", &get).await?),
            Command::Put(put) => Reply::Put(tikv.call("/tikvpb.Tikv/RawPut", &put).await?),
        })
    }
}

fn route(listed: pdpb::Region) -> Option<(Bytes, Context)> {
    let pdpb::RegionMeta { id, start_key, region_epoch } = listed.region?;
    let start = if start_key.is_empty() { start_key } else { decode_ordered(&start_key)?.0 };
    Some((start, Context { region_id: id, region_epoch, peer: listed.leader, api_version: API_V2 }))
}

/// Returns the cluster id, or the error that PD reported.
fn check_header(header: Option<pdpb::ResponseHeader>) -> Result<u64, ClientError> {
    let pdpb::ResponseHeader { cluster_id, error } = header.unwrap_or_default();
    error.map_or(Ok(cluster_id), |error| Err(failed(&format!("PD: {}", error.message))))
}

fn failed(reason: &str) -> ClientError {
    ClientError::Tikv(reason.to_owned())
}
