//! Applies backpressure to pipelined requests.
//!
//! actix decodes every request in its read buffer at once, which turns 128 KiB of input into 35 MB.
//! It then serves them without yielding, and buffers responses that have no body without limit. So
//! this socket passes on only a few requests, and holds back the rest until those have been served.
//!
//! It does not parse HTTP, but counts the version string that ends every request line. A body that
//! contains such lines is passed on in smaller pieces, as if it had arrived that way.
//!
//! Each time actix polls a connection, it reads, runs handlers, writes, and flushes unless a write
//! blocked. If the connection still needs input after such a flush, no request is queued.
use super::connection::Connection;
use actix_web::rt::net::TcpStream;
use bytes::Bytes;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const VERSION: &[u8] = b"HTTP/1.";
/// Below actix's limit of 16 queued requests, at which undecoded ones would pile up in its buffer.
const MAX_PIPELINED: usize = 8;
/// actix limits only the data of a queued body, but also keeps its chunk framing in memory.
const MAX_READ_AHEAD_BYTES: usize = 256 << 10;

/// A client's socket, as actix sees it.
pub struct Socket {
    stream: TcpStream,
    pub connection: Arc<Connection>,
    credit: Credit,
    /// Input that was read but not passed on.
    held_back: Bytes,
    /// Whether the last operation was a flush.
    is_flushed: bool,
}

impl Socket {
    /// Wraps the stream of a new connection.
    pub fn new(stream: TcpStream, connection: Arc<Connection>) -> Self {
        Self {
            stream,
            connection,
            credit: Credit::FULL,
            held_back: Bytes::new(),
            is_flushed: false,
        }
    }
}

/// How much more input may be passed on before the node has consumed what it already has.
struct Credit {
    requests: usize,
    bytes: usize,
}

impl Credit {
    const FULL: Self = Self { requests: MAX_PIPELINED, bytes: MAX_READ_AHEAD_BYTES };

    /// Returns how many bytes of `input` the credit covers, and deducts them.
    fn spend(&mut self, input: &[u8]) -> usize {
        let input = &input[..input.len().min(self.bytes)];
        let mut requests = request_lines(input);
        self.requests -= requests.by_ref().take(self.requests).count();
        let length = requests.next().unwrap_or(input.len());
        self.bytes -= length;
        length
    }
}

/// Returns the position of each version string that may end a request line, including one that is
/// cut short by the end of `input`.
fn request_lines(input: &[u8]) -> impl Iterator<Item = usize> {
    let ends_line =
        |start: &usize| matches!(input.get(start + VERSION.len() + 1), None | Some(b'\r' | b'\n'));
    let partial = (1..VERSION.len()).find(|length| input.ends_with(&VERSION[..*length]));
    let partial = partial.map(|length| input.len() - length);
    memchr::memmem::find_iter(input, VERSION).filter(ends_line).chain(partial)
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if std::mem::take(&mut this.is_flushed) && this.connection.needs_input() {
            this.credit = Credit::FULL;
        }
        let start = buf.filled().len();
        if this.held_back.is_empty() {
            ready!(Pin::new(&mut this.stream).poll_read(cx, buf))?;
            let end = start + this.credit.spend(&buf.filled()[start..]);
            this.held_back = Bytes::copy_from_slice(&buf.filled()[end..]);
            buf.set_filled(end);
        } else {
            let fits = this.held_back.len().min(buf.remaining());
            let length = this.credit.spend(&this.held_back[..fits]);
            buf.put_slice(&this.held_back.split_to(length));
        }
        if buf.filled().len() == start && !this.held_back.is_empty() {
            this.connection.reader.register(cx.waker());
            return Poll::Pending;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.is_flushed = false;
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_flushed = true;
        if !self.held_back.is_empty() && self.connection.needs_input() {
            self.connection.reader.wake();
        }
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests;
