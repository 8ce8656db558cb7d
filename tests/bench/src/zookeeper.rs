//! A minimal client for ZooKeeper. Each key is a node below the root.
use crate::client::ClientError;
use bytes::{Buf, BufMut, Bytes};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

const CREATE: i32 = 1;
const GET_DATA: i32 = 4;
const SET_DATA: i32 = 5;
const SYNC: i32 = 9;

const NO_NODE: i32 = -101;
const NODE_EXISTS: i32 = -110;

const ANY_VERSION: i32 = -1;
const ALL_PERMISSIONS: i32 = 31;
/// The longest that the server allows. This client sends no pings.
const SESSION_TIMEOUT_MS: i32 = 40_000;
/// The id of the request, and that of the last transaction.
const IDS_BYTES: usize = 12;

/// A session, and the requests that have not been sent yet.
pub struct Zookeeper {
    socket: BufReader<TcpStream>,
    out: Vec<u8>,
    last_request: i32,
}

fn put_buffer(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

impl Zookeeper {
    /// Connects to `address`, and starts a session.
    pub async fn open(address: &str) -> Result<Self, ClientError> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let mut client = Self { socket: BufReader::new(socket), out: Vec::new(), last_request: 0 };
        // A new session: version, last transaction, timeout, id, password, and not read-only.
        let mut hello = [&[0; 12][..], &SESSION_TIMEOUT_MS.to_be_bytes(), &[0; 8]].concat();
        put_buffer(&mut hello, &[0; 16]);
        hello.put_u8(0);
        put_buffer(&mut client.out, &hello);
        client.next_message().await?;
        Ok(client)
    }

    /// Creates a node for each pair. One that exists is left over from an earlier attempt.
    pub async fn create(&mut self, pairs: &[(Bytes, Vec<u8>)]) -> Result<(), ClientError> {
        for (key, value) in pairs {
            self.add(CREATE, key, |out| {
                put_buffer(out, value);
                // One entry in the access list, and no flags.
                out.put_i32(1);
                out.put_i32(ALL_PERMISSIONS);
                put_buffer(out, b"world");
                put_buffer(out, b"anyone");
                out.put_i32(0);
            });
        }
        let mut result = Ok(());
        for _ in pairs {
            result = result.and(self.reply(NODE_EXISTS).await.map(drop));
        }
        result
    }

    /// Replaces the value of `key`, which must exist.
    pub async fn update(&mut self, key: &[u8], value: &[u8]) -> Result<(), ClientError> {
        self.add(SET_DATA, key, |out| {
            put_buffer(out, value);
            out.put_i32(ANY_VERSION);
        });
        self.reply(0).await.map(drop)
    }

    /// Reads after a `sync`, without which a server may return an old value.
    pub async fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>, ClientError> {
        self.add(SYNC, key, |_| {});
        // No watch.
        self.add(GET_DATA, key, |out| out.put_u8(0));
        let (synced, found) = (self.reply(0).await, self.reply(NO_NODE).await);
        let Some(mut body) = synced.and(found)? else { return Ok(None) };
        let length = body.try_get_u32().map_err(std::io::Error::from)?;
        body.truncate(length as usize);
        Ok(Some(body))
    }

    /// Queues a request for the node of `key`.
    fn add(&mut self, kind: i32, key: &[u8], fields: impl FnOnce(&mut Vec<u8>)) {
        self.last_request += 1;
        let mut request = [self.last_request.to_be_bytes(), kind.to_be_bytes()].concat();
        put_buffer(&mut request, &[b"/", key].concat());
        fields(&mut request);
        put_buffer(&mut self.out, &request);
    }

    /// Returns the body of the next reply, or `None` if it has the `expected` error.
    async fn reply(&mut self, expected: i32) -> Result<Option<Bytes>, ClientError> {
        let mut message = self.next_message().await?;
        message.advance(IDS_BYTES.min(message.len()));
        match message.try_get_i32().map_err(std::io::Error::from)? {
            0 => Ok(Some(message)),
            code if code == expected => Ok(None),
            code => Err(ClientError::Failed(format!("ZooKeeper: error {code}"))),
        }
    }

    /// Sends what is queued, and reads one message.
    async fn next_message(&mut self) -> std::io::Result<Bytes> {
        self.socket.write_all(&self.out).await?;
        self.out.clear();
        let mut message = vec![0; self.socket.read_u32().await? as usize];
        self.socket.read_exact(&mut message).await?;
        Ok(message.into())
    }
}
