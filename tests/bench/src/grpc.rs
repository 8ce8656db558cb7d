//! HTTP/2 connections, mostly for gRPC, with the same settings for every system.
//!
//! Unary calls use `h2` directly. Through tonic they take 50% more CPU time, which on a small machine is
//! taken from the servers.
use crate::client::ClientError;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::RecvStream;
use h2::client::SendRequest;
use prost::Message;
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tonic::codegen::http::header::{CONTENT_LENGTH, CONTENT_TYPE, TE};
use tonic::codegen::http::request::Builder;
use tonic::codegen::http::uri::{Authority, PathAndQuery, Scheme};
use tonic::codegen::http::{HeaderMap, HeaderValue, Method, Request, Response, Uri, Version};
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

/// A connection for unary calls and plain requests, which its clones share. It is not reopened after a failure.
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
        let head = self
            .head(Method::POST, PathAndQuery::from_static(path))
            .header(CONTENT_TYPE, tonic::metadata::GRPC_CONTENT_TYPE)
            .header(TE, HeaderValue::from_static("trailers"));
        let (response, mut frame) = self.exchange(head, frame(request)).await?;
        let (head, mut body) = response.into_parts();
        // An error usually comes in the headers, without a body.
        check_status(&body.trailers().await?.unwrap_or(head.headers))?;
        if frame.len() < HEADER_BYTES {
            return Err(Status::internal("the response has no message").into());
        }
        frame.advance(HEADER_BYTES);
        R::decode(frame.freeze()).map_err(|error| Status::internal(error.to_string()).into())
    }

    /// Sends a plain HTTP request, and returns the status and the body of the response.
    pub async fn send(
        &self,
        method: &[u8],
        path: Vec<u8>,
        body: Vec<u8>,
    ) -> Result<(u16, BytesMut), ClientError> {
        let method = Method::from_bytes(method).map_err(std::io::Error::other)?;
        let mut head = self.head(method, path.try_into().map_err(std::io::Error::other)?);
        if !body.is_empty() {
            head = head.header(CONTENT_LENGTH, body.len());
        }
        let (response, body) = self.exchange(head, body.into()).await?;
        Ok((response.status().as_u16(), body))
    }

    fn head(&self, method: Method, path: PathAndQuery) -> Builder {
        let uri = Uri::builder().scheme(Scheme::HTTP).authority(self.authority.clone());
        let uri = uri.path_and_query(path).build().expect("invariant: all parts are valid");
        Request::builder().method(method).version(Version::HTTP_2).uri(uri)
    }

    /// Returns the response and its whole body. Only the trailers are left to read.
    async fn exchange(
        &self,
        head: Builder,
        body: Bytes,
    ) -> Result<(Response<RecvStream>, BytesMut), h2::Error> {
        let response = {
            let head = head.body(()).expect("invariant: all parts are valid");
            let mut requests = self.requests.clone().ready().await?;
            let (response, mut stream) = requests.send_request(head, body.is_empty())?;
            if !body.is_empty() {
                stream.send_data(body, true)?;
            }
            response
        };
        let (mut response, mut whole) = (response.await?, BytesMut::new());
        while let Some(data) = response.body_mut().data().await.transpose()? {
            response.body_mut().flow_control().release_capacity(data.len())?;
            whole.put(data);
        }
        Ok((response, whole))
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
