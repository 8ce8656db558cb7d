//! gRPC connections, with the same settings for every system.
//!
//! Unary calls use `h2` directly. Through tonic they take 50% more CPU time, which on a small machine is
//! taken from the servers.
use crate::client::ClientError;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::SendRequest;
use prost::Message;
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tonic::codegen::http::header::{CONTENT_TYPE, TE};
use tonic::codegen::http::uri::{Authority, PathAndQuery, Scheme};
use tonic::codegen::http::{HeaderMap, HeaderValue, Method, Request, Uri, Version};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

/// HTTP/2 flow-control window in bytes; far more than a benchmark needs.
const WINDOW: u32 = 4 << 20;
/// As in grpc-go, requests that are ready together share a system call, up to this size. By itself,
/// `h2` makes one for each message of over 256 bytes.
const WRITE_BYTES: usize = 32 << 10;
/// A flag for compression, and the length of a message.
const HEADER_BYTES: usize = 5;

/// Connects tonic to `address`, such as `127.0.0.1:2379`.
pub async fn channel(address: &str) -> Result<Channel, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?
        .tcp_nodelay(true)
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(WINDOW);
    endpoint.connect().await
}

/// A connection for unary calls, which its clones share. It is not reopened after a failure.
#[derive(Clone)]
pub struct Connection {
    requests: SendRequest<Bytes>,
    authority: Authority,
}

impl Connection {
    /// Connects to `address`.
    pub async fn open(address: &str) -> Result<Self, ClientError> {
        let authority = address.parse().map_err(std::io::Error::other)?;
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let (input, mut output) = socket.into_split();
        let (queued, queue) = tokio::io::duplex(WRITE_BYTES);
        tokio::spawn(async move {
            tokio::io::copy_buf(&mut BufReader::with_capacity(WRITE_BYTES, queued), &mut output)
                .await
        });
        let (requests, connection) = h2::client::Builder::new()
            .initial_window_size(WINDOW)
            .initial_connection_window_size(WINDOW)
            .handshake(tokio::io::join(input, queue))
            .await?;
        tokio::spawn(connection);
        Ok(Self { requests, authority })
    }

    /// Calls the method at `path`, such as `/etcdserverpb.KV/Put`.
    pub async fn call<R: Message + Default>(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<R, ClientError> {
        let response = {
            let mut requests = self.requests.clone().ready().await?;
            let (response, mut body) = requests.send_request(self.head(path), false)?;
            body.send_data(frame(request), true)?;
            response
        };
        let (head, mut body) = response.await?.into_parts();
        let mut frame = BytesMut::new();
        while let Some(data) = body.data().await.transpose()? {
            body.flow_control().release_capacity(data.len())?;
            frame.put(data);
        }
        // An error usually comes in the headers, without a body.
        check_status(&body.trailers().await?.unwrap_or(head.headers))?;
        if frame.len() < HEADER_BYTES {
            return Err(Status::internal("the response has no message").into());
        }
        frame.advance(HEADER_BYTES);
        R::decode(frame.freeze()).map_err(|error| Status::internal(error.to_string()).into())
    }

    fn head(&self, path: &'static str) -> Request<()> {
        let uri = Uri::builder().scheme(Scheme::HTTP).authority(self.authority.clone());
        let uri = uri.path_and_query(PathAndQuery::from_static(path)).build();
        let head = Request::builder()
            .method(Method::POST)
            .version(Version::HTTP_2)
            .uri(uri.expect("invariant: all parts are valid"))
            .header(CONTENT_TYPE, tonic::metadata::GRPC_CONTENT_TYPE)
            .header(TE, HeaderValue::from_static("trailers"));
        head.body(()).expect("invariant: all parts are valid")
    }
}

fn frame(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut frame = Vec::with_capacity(HEADER_BYTES + length);
    frame.put_u8(0);
    frame.put_u32(length as u32);
    message.encode_raw(&mut frame);
    frame.into()
}

fn check_status(headers: &HeaderMap) -> Result<(), Status> {
    match Status::from_header_map(headers) {
        Some(status) if status.code() == Code::Ok => Ok(()),
        Some(status) => Err(status),
        None => Err(Status::internal("the response has no status")),
    }
}
