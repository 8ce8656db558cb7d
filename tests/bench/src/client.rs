//! A benchmark client for any of the protocols, and its operations.
mod multi_get;
mod scan;
mod transfer;

use super::data::{Random, Values};
use super::etcd::{
    self, PutRequest, PutResponse, RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};
use super::grpc::Connection;
use super::http::HttpConnection;
use super::options::Space;
use super::postgres::Postgres;
use super::routes::Regions;
use super::tikv::Router;
use super::zookeeper::Zookeeper;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use troupe_actors::transport::tls::ClientConfig;

const RAW: &[u8] = b"?raw";

/// The protocol that a server speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Protocol {
    /// Troupe's JSON API.
    Http,
    /// The same over HTTP/2, on shared connections.
    Http2,
    /// etcd's key-value service over gRPC.
    Grpc,
    /// TiKV's raw API, with one gRPC call per request.
    TikvUnary,
    /// TiKV's raw API over `BatchCommands` streams.
    TikvBatch,
    /// The same with API V1, which is the default in TiKV itself.
    TikvBatchV1,
    Postgres,
    Zookeeper,
}

/// Why an operation failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("connection: {0}")]
    Connection(#[from] io::Error),
    #[error("cannot connect: {0}")]
    Connect(#[from] tonic::transport::Error),
    /// The server returned an error or an unexpected body.
    #[error("HTTP status {status}: {body}")]
    Status { status: u16, body: String },
    #[error("HTTP/2: {0}")]
    Http2(#[from] h2::Error),
    #[error("gRPC: {0}")]
    Grpc(#[from] Box<tonic::Status>),
    #[error("{0}")]
    Failed(String),
}

impl From<tonic::Status> for ClientError {
    fn from(status: tonic::Status) -> Self {
        Self::Grpc(Box::new(status))
    }
}

/// A client, used for one operation at a time.
pub enum Client {
    /// The JSON API, with a connection to each server that the client uses.
    Http {
        servers: Vec<Server>,
        /// Maps keys to servers. Without routes, the first server is used.
        routes: Option<Arc<Regions>>,
    },
    /// HTTP/2, on a connection shared with other clients.
    Grpc(Connection),
    /// TiKV's protocol, on shared connections. Supports only the raw space.
    Tikv {
        router: Rc<Router>,
        number: usize,
    },
    Postgres(Postgres),
    Zookeeper(Zookeeper),
}

/// A server and its connection, which is reopened after a failure.
pub struct Server {
    address: String,
    tls: Option<Arc<ClientConfig>>,
    connection: Option<HttpConnection>,
}

/// A benchmark key and the space it belongs to.
#[derive(Clone, Copy, Debug)]
pub struct Key<'a> {
    pub space: Space,
    pub bytes: &'a Bytes,
}

/// Returns the URL path prefix for `space`.
const fn base(space: Space) -> &'static [u8] {
    match space {
        Space::Raw => b"/v1/raw/",
        Space::Kv | Space::Accounts => b"/v1/kv/",
    }
}

/// Connections that several clients may share.
pub struct Channels {
    protocol: Protocol,
    /// Connection `i` goes to server `i % servers`.
    http2: Vec<Connection>,
    tikv: Option<Rc<Router>>,
}

impl Channels {
    /// Opens about `count` connections, spread over `addresses`, if the protocol uses HTTP/2.
    ///
    /// # Errors
    /// Fails if a server is unreachable.
    pub async fn open(
        protocol: Protocol,
        addresses: &[String],
        count: usize,
    ) -> Result<Self, ClientError> {
        let mut channels = Self { protocol, http2: Vec::new(), tikv: None };
        match protocol {
            Protocol::Http | Protocol::Postgres | Protocol::Zookeeper => {}
            Protocol::Grpc | Protocol::Http2 => {
                for address in
                    addresses.iter().cycle().take(count.next_multiple_of(addresses.len()))
                {
                    channels.http2.push(Connection::open(address).await?);
                }
            }
            Protocol::TikvUnary | Protocol::TikvBatch | Protocol::TikvBatchV1 => {
                let router = Router::connect(protocol, &addresses[0], count).await?;
                channels.tikv = Some(Rc::new(router));
            }
        }
        Ok(channels)
    }

    /// Creates client `number`. It is pinned to one server, or connected to all of them if there
    /// are routes.
    ///
    /// # Errors
    /// Fails if a server is unreachable.
    pub async fn client(
        &self,
        number: usize,
        (addresses, routes): (&[String], &Option<Arc<Regions>>),
        tls: Option<&Arc<ClientConfig>>,
    ) -> Result<Client, ClientError> {
        if let Some(router) = &self.tikv {
            return Ok(Client::Tikv { router: Rc::clone(router), number });
        }
        let own = number % addresses.len();
        match self.protocol {
            Protocol::Grpc => {
                return Ok(Client::Grpc(self.http2[number % self.http2.len()].clone()));
            }
            Protocol::Postgres => {
                return Ok(Client::Postgres(Postgres::open(&addresses[own]).await?));
            }
            Protocol::Zookeeper => {
                return Ok(Client::Zookeeper(Zookeeper::open(&addresses[own]).await?));
            }
            _ => {}
        }
        let asked = if routes.is_some() { 0..addresses.len() } else { own..own + 1 };
        let mut servers = Vec::new();
        for server in asked {
            let address = &addresses[server];
            let connection = Some(match &self.http2[..] {
                [] => HttpConnection::open(address, tls).await?,
                all => HttpConnection::over(all[(number - own + server) % all.len()].clone()),
            });
            servers.push(Server { address: address.clone(), tls: tls.cloned(), connection });
        }
        Ok(Client::Http { servers, routes: routes.clone() })
    }
}

impl Client {
    /// Writes a value stamped with the id `write`.
    pub async fn put(
        &mut self,
        key: Key<'_>,
        (values, write, random): (&Values, u64, &mut Random),
    ) -> Result<(), ClientError> {
        match self {
            Self::Grpc(client) => {
                let request =
                    PutRequest { key: key.bytes.clone(), value: values.make(write, random).into() };
                client.call::<PutResponse>(etcd::PUT, &request).await.map(drop)
            }
            Self::Tikv { router, number } => {
                router.put(*number, key.bytes, values.make(write, random).into()).await
            }
            Self::Postgres(client) => {
                client.put(&[(key.bytes.clone(), values.make(write, random))]).await
            }
            Self::Zookeeper(client) => client.update(key.bytes, &values.make(write, random)).await,
            Self::Http { servers, routes } => {
                let server = chosen(servers, routes, key);
                let path: &[&[u8]] = &[base(key.space), b"keys/", key.bytes];
                let length = values.length();
                let body = |out: &mut Vec<u8>| values.append(write, random, out);
                server.send(b"PUT ", path, (length, body)).await
            }
        }
    }

    /// Like [`Client::put`], for a key that does not exist yet.
    pub async fn insert(
        &mut self,
        key: Key<'_>,
        (values, write, random): (&Values, u64, &mut Random),
    ) -> Result<(), ClientError> {
        match self {
            Self::Zookeeper(client) => {
                client.create(&[(key.bytes.clone(), values.make(write, random))]).await
            }
            _ => self.put(key, (values, write, random)).await,
        }
    }

    /// Reads `key` linearizably. Returns `None` if it does not exist.
    pub async fn get(&mut self, key: Key<'_>) -> Result<Option<Bytes>, ClientError> {
        match self {
            Self::Grpc(client) => {
                let request = RangeRequest { key: key.bytes.clone(), ..Default::default() };
                let answer: RangeResponse = client.call(etcd::RANGE, &request).await?;
                Ok(answer.kvs.into_iter().next().map(|pair| pair.value))
            }
            Self::Tikv { router, number } => router.get(*number, key.bytes).await,
            Self::Postgres(client) => client.get(key.bytes).await,
            Self::Zookeeper(client) => client.get(key.bytes).await,
            Self::Http { servers, routes } => {
                let server = chosen(servers, routes, key);
                let mut open = server.take().await?;
                let status = open.get(&[base(key.space), b"keys/", key.bytes, RAW]).await?;
                let answer = match status {
                    404 => Ok(None),
                    _ => {
                        accepted(status, &open).map(|()| Some(Bytes::copy_from_slice(open.body())))
                    }
                };
                server.connection = Some(open);
                answer
            }
        }
    }

    /// Writes several new keys to `space` in one request, or in one for each Region over TiKV's protocol.
    ///
    /// # Errors
    /// Fails unless the server acknowledges every pair.
    pub async fn put_all(
        &mut self,
        space: Space,
        pairs: &[(Bytes, Vec<u8>)],
    ) -> Result<(), ClientError> {
        match self {
            Self::Grpc(client) => {
                let put = |(key, value): &(Bytes, Vec<u8>)| etcd::put(key, value.clone());
                let success = pairs.iter().map(put).collect();
                let request = TxnRequest { success, ..TxnRequest::default() };
                client.call::<TxnResponse>(etcd::TXN, &request).await?;
                Ok(())
            }
            Self::Tikv { router, number } => router.put_all(*number, pairs).await,
            Self::Postgres(client) => client.put(pairs).await,
            Self::Zookeeper(client) => client.create(pairs).await,
            Self::Http { servers, .. } => {
                let body = items(pairs);
                let path: &[&[u8]] = &[base(space), b"put"];
                let append = |out: &mut Vec<u8>| out.extend_from_slice(&body);
                servers[0].send(b"POST ", path, (body.len(), append)).await
            }
        }
    }
}

fn chosen<'a>(
    servers: &'a mut [Server],
    routes: &Option<Arc<Regions>>,
    key: Key<'_>,
) -> &'a mut Server {
    let number = routes.as_ref().map_or(0, |routes| routes.server(key.space, key.bytes));
    &mut servers[number]
}

impl Server {
    async fn send(
        &mut self,
        verb: &[u8],
        path: &[&[u8]],
        (length, body): (usize, impl FnOnce(&mut Vec<u8>)),
    ) -> Result<(), ClientError> {
        let mut open = self.take().await?;
        let status = open.send(verb, path, (length, body)).await?;
        let answer = accepted(status, &open);
        self.connection = Some(open);
        answer
    }

    /// Takes the connection, so that it is dropped if the operation fails or is cancelled. A shared
    /// one is kept, because reopening it would use HTTP/1.1.
    async fn take(&mut self) -> Result<HttpConnection, ClientError> {
        if let Some(shared) = self.connection.as_ref().and_then(HttpConnection::share) {
            return Ok(shared);
        }
        match self.connection.take() {
            Some(open) => Ok(open),
            None => Ok(HttpConnection::open(&self.address, self.tls.as_ref()).await?),
        }
    }
}

/// Accepts only 200 and 201; 207 means that part of the request failed.
fn accepted(status: u16, connection: &HttpConnection) -> Result<(), ClientError> {
    if matches!(status, 200 | 201) {
        return Ok(());
    }
    let body = connection.body();
    let body = String::from_utf8_lossy(&body[..body.len().min(300)]).into_owned();
    Err(ClientError::Status { status, body })
}

/// Builds the body of `POST /v1/raw/put` and `POST /v1/kv/put`.
fn items(pairs: &[(Bytes, Vec<u8>)]) -> Vec<u8> {
    let items: Vec<_> = pairs
        .iter()
        .map(|(key, value)| {
            let key = String::from_utf8_lossy(key);
            serde_json::json!({ "key": key, "value": { "b64": BASE64_STANDARD.encode(value) } })
        })
        .collect();
    serde_json::json!({ "items": items }).to_string().into_bytes()
}
