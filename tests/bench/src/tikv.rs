//! A minimal client for TiKV's raw API, V1 or V2 in keyspace 0. It sends each request to its key's leader.
mod batch;
mod pdpb {
    tonic::include_proto!("pdpb");
}
mod routes;
mod tikvpb {
    tonic::include_proto!("tikvpb");
}

use crate::client::{ClientError, Protocol};
use crate::grpc::{Connection, channel};
use batch::BatchStream;
use bytes::Bytes;
use futures::future::try_join_all;
use pdpb::pd_client::PdClient;
use routes::{Route, Routes};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;
use tikvpb::batched_request::Command;
use tikvpb::batched_response::Reply;
use tikvpb::tikv_client::TikvClient;
use tikvpb::{Context, Pair, RawBatchPutRequest, RawGetRequest, RawPutRequest, RawScanRequest};
use tonic::transport::Channel;
use troupe_types::key::{encode_ordered, raw_key};

const API_V1: i32 = 0;
const API_V2: i32 = 2;
/// Attempts per request. Only Region errors are retried; the time counts towards the latency.
const MAX_ATTEMPTS: u32 = 100;
const BACKOFF: Duration = Duration::from_millis(20);
/// How many routes to fetch at a time when connecting, and after a Region error.
const ROUTES_AT_START: i32 = 1024;
const ROUTES_AFTER_ERROR: i32 = 16;

/// The connections and routes that the clients of one thread share.
pub struct Router {
    pd: PdClient<Channel>,
    header: Option<pdpb::RequestHeader>,
    api_version: i32,
    /// By store id. The set of stores does not change during a run.
    stores: BTreeMap<u64, Transport>,
    routes: RefCell<Routes>,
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
        // In TiKV, only PD's leader lists stores and Regions.
        if let Some(url) = members.leader.and_then(|leader| leader.client_urls.into_iter().next()) {
            pd = PdClient::new(channel(url.trim_start_matches("http://")).await?);
        }
        let listed = pd.get_all_stores(pd_request).await?.into_inner();
        check_header(listed.header)?;
        let mut stores = BTreeMap::new();
        for store in &listed.stores {
            let count = connections.div_ceil(listed.stores.len());
            match Transport::open(protocol, &store.address, count).await {
                Ok(transport) => drop(stores.insert(store.id, transport)),
                // TiKV also lists the stores that have been removed.
                Err(_) if protocol == Protocol::TikvBatchV1 => {}
                Err(error) => return Err(error),
            }
        }
        let api_version = if protocol == Protocol::TikvBatchV1 { API_V1 } else { API_V2 };
        let router =
            Self { pd, header: pd_request.header, api_version, stores, routes: RefCell::default() };
        let mut end = router.refresh(&Bytes::new(), ROUTES_AT_START).await?;
        while !end.is_empty() {
            end = router.refresh(&end, ROUTES_AT_START).await?;
        }
        Ok(router)
    }

    fn stored(&self, key: &Bytes) -> Bytes {
        if self.api_version == API_V2 { raw_key(0, key) } else { key.clone() }
    }

    /// Writes `value`. The number of the `client` selects the connection.
    pub async fn put(&self, client: usize, key: &Bytes, value: Bytes) -> Result<(), ClientError> {
        let put = |context, key| Command::Put(RawPutRequest { context, key, value: value.clone() });
        let (Reply::Put(_), _) = self.call(client, self.stored(key), put).await? else {
            return Err(mismatch());
        };
        Ok(())
    }

    /// Writes `pairs`, with one request for each Region. Fails if one of them splits meanwhile.
    pub async fn put_all(
        &self,
        client: usize,
        pairs: &[(Bytes, Vec<u8>)],
    ) -> Result<(), ClientError> {
        let mut by_region = BTreeMap::<_, Vec<Pair>>::new();
        for (key, value) in pairs {
            let pair = Pair { key: self.stored(key), value: value.clone().into() };
            let region = self.routes.borrow().of(&pair.key).map(|it| it.context.region_id);
            by_region.entry(region).or_default().push(pair);
        }
        let write = |pairs: Vec<Pair>| {
            self.call(client, pairs[0].key.clone(), move |context, _| {
                Command::BatchPut(RawBatchPutRequest { context, pairs: pairs.clone() })
            })
        };
        try_join_all(by_region.into_values().map(write)).await.map(drop)
    }

    /// Reads `key` linearizably. Returns `None` if it does not exist.
    pub async fn get(&self, client: usize, key: &Bytes) -> Result<Option<Bytes>, ClientError> {
        let get = |context, key| Command::Get(RawGetRequest { context, key });
        let (Reply::Get(reply), _) = self.call(client, self.stored(key), get).await? else {
            return Err(mismatch());
        };
        Ok((!reply.not_found).then_some(reply.value))
    }

    /// Reads up to `limit` rows, one Region after another, and returns their number.
    pub async fn scan(
        &self,
        client: usize,
        (start, end): (&Bytes, &Bytes),
        limit: usize,
    ) -> Result<usize, ClientError> {
        let (mut next, end, mut rows) = (Some(self.stored(start)), self.stored(end), 0);
        while let Some(start) = next.filter(|start| *start < end && rows < limit) {
            let limit = (limit - rows) as u32;
            let scan = |context, start_key| {
                Command::Scan(RawScanRequest { context, start_key, limit, end_key: end.clone() })
            };
            let (Reply::Scan(reply), region_end) = self.call(client, start, scan).await? else {
                return Err(mismatch());
            };
            (next, rows) = (region_end, rows + reply.kvs.len());
        }
        Ok(rows)
    }

    /// Returns the reply, and the end of the Region that has sent it.
    async fn call(
        &self,
        client: usize,
        key: Bytes,
        command: impl Fn(Option<Context>, Bytes) -> Command,
    ) -> Result<(Reply, Option<Bytes>), ClientError> {
        let mut last_error = None;
        for _ in 0..MAX_ATTEMPTS {
            if let Some((store, context, end)) = self.locate(&key) {
                let reply = store.call(client, command(Some(context), key.clone())).await?;
                let (region_error, error) = match &reply {
                    Reply::Get(get) => (&get.region_error, get.error.as_str()),
                    Reply::Put(put) | Reply::BatchPut(put) => {
                        (&put.region_error, put.error.as_str())
                    }
                    Reply::Scan(scan) => (&scan.region_error, ""),
                };
                match region_error {
                    Some(error) => last_error = Some(error.message.clone()),
                    None if error.is_empty() => return Ok((reply, end)),
                    None => return Err(failed(error)),
                }
            }
            self.refresh(&key, ROUTES_AFTER_ERROR).await?;
            tokio::time::sleep(BACKOFF).await;
        }
        let reason = last_error.as_deref().unwrap_or("the key has no reachable leader");
        Err(failed(&format!("Region error after {MAX_ATTEMPTS} attempts: {reason}")))
    }

    fn locate(&self, key: &Bytes) -> Option<(&Transport, Context, Option<Bytes>)> {
        let routes = self.routes.borrow();
        let Route { range, context } = routes.of(key)?;
        let end = (!range.end.is_empty()).then(|| range.end.clone());
        Some((self.stores.get(&context.peer?.store_id)?, *context, end))
    }

    /// Reloads up to `limit` routes from `key` on. Returns their end, which is empty after the last Region.
    async fn refresh(&self, key: &Bytes, limit: i32) -> Result<Bytes, ClientError> {
        let is_plain = key.is_empty() || self.api_version == API_V1;
        let start_key = if is_plain { key.clone() } else { encode_ordered(key) };
        let request = pdpb::ScanRegionsRequest { header: self.header, start_key, limit };
        let page = self.pd.clone().scan_regions(request).await?.into_inner();
        check_header(page.header)?;
        let mut end = Bytes::new();
        for listed in page.regions {
            let route = Route::decode(listed, self.api_version);
            let route = route.ok_or_else(|| failed("PD listed a malformed Region"))?;
            end = route.range.end.clone();
            self.routes.borrow_mut().insert(route);
        }
        Ok(end)
    }
}

impl Transport {
    async fn open(protocol: Protocol, address: &str, count: usize) -> Result<Self, ClientError> {
        if protocol != Protocol::TikvUnary {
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
            Command::BatchPut(batch) => {
                Reply::BatchPut(tikv.call("/tikvpb.Tikv/RawBatchPut", &batch).await?)
            }
            Command::Scan(scan) => Reply::Scan(tikv.call("/tikvpb.Tikv/RawScan", &scan).await?),
        })
    }
}

/// Returns the cluster id, or the error that PD reported.
fn check_header(header: Option<pdpb::ResponseHeader>) -> Result<u64, ClientError> {
    let pdpb::ResponseHeader { cluster_id, error } = header.unwrap_or_default();
    error.map_or(Ok(cluster_id), |error| Err(failed(&format!("PD: {}", error.message))))
}

fn failed(reason: &str) -> ClientError {
    ClientError::Failed(reason.to_owned())
}

fn mismatch() -> ClientError {
    failed("the response belongs to another method")
}
