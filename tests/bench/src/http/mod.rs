//! A minimal keep-alive connection to Troupe's JSON API. It handles one request at a time. Over
//! HTTP/1.1, that takes one system call to write and one to read.
mod codec;

pub use codec::Head;

use crate::grpc::Connection;
use bytes::BytesMut;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use troupe_actors::transport::tls::{ClientConfig, Stream};

/// Large enough for a response with a value of a few KiB.
const BUFFER: usize = 16 << 10;

/// A connection that must not be reused after an error.
pub struct HttpConnection {
    transport: Transport,
    out: Vec<u8>,
    buffer: BytesMut,
}

enum Transport {
    Http1 { stream: Stream, address: String },
    Http2(Connection),
}

impl HttpConnection {
    /// Connects to `address`, such as `127.0.0.1:20180`, with HTTP/1.1.
    pub async fn open(address: &str, tls: Option<&Arc<ClientConfig>>) -> io::Result<Self> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let stream = match tls {
            Some(tls) => Stream::connect(tls.clone(), socket, address).await?,
            None => socket.into(),
        };
        let transport = Transport::Http1 { stream, address: address.to_owned() };
        let (out, buffer) = (Vec::with_capacity(BUFFER), BytesMut::with_capacity(BUFFER));
        Ok(Self { transport, out, buffer })
    }

    /// Uses an HTTP/2 connection that other clients share.
    pub fn over(connection: Connection) -> Self {
        Self { transport: Transport::Http2(connection), out: Vec::new(), buffer: BytesMut::new() }
    }

    /// Returns another handle to the connection, if it uses HTTP/2.
    pub fn share(&self) -> Option<Self> {
        let Transport::Http2(connection) = &self.transport else { return None };
        Some(Self::over(connection.clone()))
    }

    /// Sends a GET request and returns the status. [`HttpConnection::body`] returns the body.
    ///
    /// # Errors
    /// Fails if the connection breaks or the response is malformed.
    pub async fn get(&mut self, path: &[&[u8]]) -> io::Result<u16> {
        self.send(b"GET ", path, (0, |_: &mut Vec<u8>| {})).await
    }

    /// Sends a request with a body. `body` must append exactly `length` bytes.
    ///
    /// # Errors
    /// Fails as [`HttpConnection::get`] does.
    pub async fn send(
        &mut self,
        verb: &[u8],
        path: &[&[u8]],
        (length, body): (usize, impl FnOnce(&mut Vec<u8>)),
    ) -> io::Result<u16> {
        let Self { transport, out, buffer } = self;
        out.clear();
        if let Transport::Http1 { address, .. } = transport {
            write_head(out, verb, (path, address), length);
        }
        let before = out.len();
        body(out);
        assert_eq!(out.len() - before, length, "the body must have the declared length");
        match transport {
            Transport::Http1 { stream, .. } => exchange(stream, out, buffer).await,
            Transport::Http2(connection) => {
                let sent = connection.send(verb.trim_ascii(), path.concat(), std::mem::take(out));
                let (status, body) = sent.await.map_err(io::Error::other)?;
                *buffer = body;
                Ok(status)
            }
        }
    }

    /// Returns the body of the last response.
    #[must_use]
    pub fn body(&self) -> &[u8] {
        &self.buffer
    }
}

fn write_head(out: &mut Vec<u8>, verb: &[u8], (path, host): (&[&[u8]], &str), length: usize) {
    out.extend_from_slice(verb);
    path.iter().for_each(|part| out.extend_from_slice(part));
    out.extend_from_slice(b" HTTP/1.1\r\nhost: ");
    out.extend_from_slice(host.as_bytes());
    if verb != b"GET " {
        out.extend_from_slice(format!("\r\ncontent-length: {length}").as_bytes());
    }
    out.extend_from_slice(b"\r\n\r\n");
}

/// Sends `request` and reads one response, leaving only its body in `buffer`.
async fn exchange(stream: &mut Stream, request: &[u8], buffer: &mut BytesMut) -> io::Result<u16> {
    buffer.clear();
    stream.write_all(request).await?;
    stream.flush().await?;
    loop {
        if stream.read_buf(buffer).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let head = Head::parse(buffer).map_err(io::Error::other)?;
        let Some(head) = head.filter(|head| head.total() <= buffer.len()) else { continue };
        let (status, start) = (head.status().map_err(io::Error::other)?, head.head_bytes);
        let _ = buffer.split_to(start);
        buffer.reserve(BUFFER / 2);
        return Ok(status);
    }
}

/// Sends one request outside the measured load.
pub async fn get(url: String) -> reqwest::Result<reqwest::Response> {
    let client =
        troupe::http::http_client(None).expect("invariant: there are no certificates to read");
    client.build()?.get(url).send().await
}
