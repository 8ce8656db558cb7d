//! A minimal keep-alive connection to Troupe's JSON API. It handles one request at a time, with one
//! system call to write and one to read.
mod codec;

pub use codec::Head;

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
    stream: Stream,
    address: String,
    out: Vec<u8>,
    buffer: BytesMut,
}

impl HttpConnection {
    /// Connects to `address`, such as `127.0.0.1:20180`.
    pub async fn open(address: &str, tls: Option<&Arc<ClientConfig>>) -> io::Result<Self> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let stream = match tls {
            Some(tls) => Stream::connect(tls.clone(), socket, address).await?,
            None => socket.into(),
        };
        let buffer = BytesMut::with_capacity(BUFFER);
        Ok(Self { stream, address: address.to_owned(), out: Vec::with_capacity(BUFFER), buffer })
    }

    /// Sends a GET request and returns the status. [`HttpConnection::body`] returns the body.
    ///
    /// # Errors
    /// Fails if the connection breaks or the response is malformed.
    pub async fn get(&mut self, path: &[&[u8]]) -> io::Result<u16> {
        self.head(b"GET ", path, None);
        self.exchange().await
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
        self.head(verb, path, Some(length));
        let before = self.out.len();
        body(&mut self.out);
        assert_eq!(self.out.len() - before, length, "the body must have the declared length");
        self.exchange().await
    }

    /// Returns the body of the last response.
    #[must_use]
    pub fn body(&self) -> &[u8] {
        &self.buffer
    }

    fn head(&mut self, verb: &[u8], path: &[&[u8]], length: Option<usize>) {
        let out = &mut self.out;
        out.clear();
        out.extend_from_slice(verb);
        path.iter().for_each(|part| out.extend_from_slice(part));
        out.extend_from_slice(b" HTTP/1.1\r\nhost: ");
        out.extend_from_slice(self.address.as_bytes());
        if let Some(length) = length {
            out.extend_from_slice(format!("\r\ncontent-length: {length}").as_bytes());
        }
        out.extend_from_slice(b"\r\n\r\n");
    }

    /// Sends the buffered request and reads one response, leaving only its body in the buffer.
    async fn exchange(&mut self) -> io::Result<u16> {
        self.buffer.clear();
        self.stream.write_all(&self.out).await?;
        self.stream.flush().await?;
        loop {
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let head = Head::parse(&self.buffer).map_err(io::Error::other)?;
            let Some(head) = head.filter(|head| head.total() <= self.buffer.len()) else {
                continue;
            };
            let (status, start) = (head.status().map_err(io::Error::other)?, head.head_bytes);
            let _ = self.buffer.split_to(start);
            self.buffer.reserve(BUFFER / 2);
            return Ok(status);
        }
    }
}
