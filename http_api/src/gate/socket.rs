//! Applies backpressure to pipelined requests.
//!
//! actix decodes every request in its read buffer at once, which turns 128 KiB of input into 35 MB.
//! It then serves them without yielding, and buffers responses that have no body without limit. So
//! this socket passes on only a few requests, and holds back the rest until those have been served.
//!
//! It does not parse HTTP, but counts the version string that every request line contains. A body
//! that contains the string is merely passed on in smaller pieces.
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

/// A client's socket, as actix sees it.
pub struct Socket {
    stream: TcpStream,
    pub connection: Arc<Connection>,
    /// Number of further requests that may be passed on.
    credit: usize,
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
            credit: MAX_PIPELINED,
            held_back: Bytes::new(),
            is_flushed: false,
        }
    }
}

/// Returns how many bytes of `input` the `credit` covers, and deducts the requests among them.
fn admit(input: &[u8], credit: &mut usize) -> usize {
    // A version string may be split across two reads.
    let partial = (1..VERSION.len()).find(|length| input.ends_with(&VERSION[..*length]));
    let partial = partial.map(|length| input.len() - length);
    for start in memchr::memmem::find_iter(input, VERSION).chain(partial) {
        let Some(left) = credit.checked_sub(1) else { return start };
        *credit = left;
    }
    input.len()
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if std::mem::take(&mut this.is_flushed) && this.connection.needs_input() {
            this.credit = MAX_PIPELINED;
        }
        let start = buf.filled().len();
        if this.held_back.is_empty() {
            ready!(Pin::new(&mut this.stream).poll_read(cx, buf))?;
            let end = start + admit(&buf.filled()[start..], &mut this.credit);
            this.held_back = Bytes::copy_from_slice(&buf.filled()[end..]);
            buf.set_filled(end);
        } else {
            let fits = this.held_back.len().min(buf.remaining());
            let length = admit(&this.held_back[..fits], &mut this.credit);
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
