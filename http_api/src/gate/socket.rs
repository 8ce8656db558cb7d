//! Passes pipelined requests to actix one at a time.
//!
//! actix decodes every request in its read buffer at once, which turns 128 KiB of input into 35 MB.
//! It then serves them without yielding, buffers empty responses without limit, and confuses which
//! of them was a HEAD. So this socket holds back each request until the one before has been served.
//!
//! It does not parse HTTP, but stops at the version string that ends every request line. If the
//! connection still needs input after everything before that point, the string either belongs to
//! the current request's body or begins the request that is due. Either way it can be passed on.
//!
//! actix flushes once it has handled its input and written its output, so the need for input is
//! checked only after a flush.
use crate::limits::connection::Connection;
use bytes::Bytes;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};
use troupe_actors::transport::tls::Stream;

const VERSION: &[u8] = b"HTTP/1.";
/// actix limits only the data of an unread body, but also keeps its chunk framing in memory.
const MAX_READ_AHEAD_BYTES: usize = 64 << 10;
/// How long a client that is still sending has to read its refusal.
const LAST_CHANCE: Duration = Duration::from_secs(1);
/// actix parses an incomplete head again whenever its task wakes, even if only part of a TLS record has
/// arrived. After this many wakes without a response, the socket pauses for longer and longer.
const FREE_WAKES: u32 = 8;
/// A pause is no longer than it takes to receive the head at this rate, so short heads hardly wait.
const HEAD_BYTES_PER_MS: usize = 128;
/// actix rejects a longer head, so more input than this is a body that is being discarded.
const MAX_HEAD_BYTES: usize = 128 << 10;

/// A client's socket, as actix sees it.
pub struct Socket {
    stream: Stream,
    pub connection: Arc<Connection>,
    credit: Credit,
    /// Input that was read but not passed on.
    held_back: Bytes,
    /// Whether the last operation was a flush.
    is_flushed: bool,
    /// Whether anything was written since the credit was last renewed.
    has_responded: bool,
    /// Runs once the node has stopped reading.
    last_chance: Option<Pin<Box<Sleep>>>,
    /// Counted since the last write.
    wakes: u32,
    /// Passed on since the last response ended.
    input_bytes: usize,
    /// Passed on with the previous request. These may include the start of the current head.
    earlier_bytes: usize,
    /// First polled at the next wake, so that a silent connection runs no timer.
    pause: Option<Pin<Box<Sleep>>>,
}

impl Socket {
    /// Wraps the stream of a new connection.
    pub fn new(stream: Stream, connection: Arc<Connection>) -> Self {
        Self {
            stream,
            connection,
            credit: Credit::FULL,
            held_back: Bytes::new(),
            is_flushed: false,
            has_responded: false,
            last_chance: None,
            wakes: 0,
            input_bytes: 0,
            earlier_bytes: 0,
            pause: None,
        }
    }

    /// Returns whether actix is reading or discarding a body, which it parses only once.
    fn is_in_body(&self) -> bool {
        self.connection.waits_for_body()
            || (self.input_bytes > MAX_HEAD_BYTES && self.connection.is_idle())
    }

    /// Counts a wake, and starts a pause after too many. actix reads until `Pending`, so each `Pending` ends one wake.
    fn count_wake(&mut self) {
        self.wakes = self.wakes.saturating_add(1);
        if self.wakes > FREE_WAKES && !self.is_in_body() {
            let head = (self.earlier_bytes + self.input_bytes).min(MAX_HEAD_BYTES);
            let ms = 2_usize.saturating_pow(self.wakes - FREE_WAKES).min(head / HEAD_BYTES_PER_MS);
            self.pause = Some(Box::pin(sleep(Duration::from_millis(ms as u64))));
        }
    }

    fn poll_pause(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(pause) = &mut self.pause {
            self.connection.reader.register(cx.waker());
            if !self.connection.waits_for_body() {
                ready!(pause.as_mut().poll(cx));
            }
            self.pause = None;
        }
        Poll::Ready(())
    }

    /// Passes on as much input as the credit covers, and holds back the rest.
    fn poll_input(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (start, is_new_input) = (buf.filled().len(), self.held_back.is_empty());
        if is_new_input {
            ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
            let end = start + self.credit.spend(&buf.filled()[start..]);
            self.held_back = Bytes::copy_from_slice(&buf.filled()[end..]);
            buf.set_filled(end);
        } else {
            let fits = self.held_back.len().min(buf.remaining());
            let length = self.credit.spend(&self.held_back[..fits]);
            buf.put_slice(&self.held_back.split_to(length));
        }
        // What is held back is charged later, to the request that it belongs to.
        let passed = buf.filled().len() - start;
        if passed > 0 && self.held_back.starts_with(VERSION) && self.connection.waits_for_body() {
            self.connection.billing.charge_version_line(passed, self.connection.is_idle());
        } else {
            self.connection.billing.charge_input(passed, self.connection.is_idle());
        }
        self.input_bytes += passed;
        if self.held_back.is_empty() {
            return Poll::Ready(Ok(()));
        }
        self.connection.reader.register(cx.waker());
        if (is_new_input || passed > 0) && self.connection.is_idle() {
            // While it drains a rejected body, actix does not flush again until it is woken.
            cx.waker().wake_by_ref();
        }
        if passed > 0 { Poll::Ready(Ok(())) } else { Poll::Pending }
    }

    fn renew_credit(&mut self) {
        self.credit.bytes = MAX_READ_AHEAD_BYTES;
        let is_served = std::mem::take(&mut self.has_responded) && self.connection.is_idle();
        if is_served {
            self.earlier_bytes = std::mem::take(&mut self.input_bytes);
        }
        // The usual case, in which the next request need not be held back first. On an evicted
        // connection it must be, because actix closes only between requests.
        let is_due = is_served && !self.connection.is_evicted();
        if is_due || request_lines(&self.held_back).next() == Some(0) {
            self.credit.requests = 1;
        }
    }
}

/// How much more input may be passed on before the node has consumed what it already has.
struct Credit {
    requests: usize,
    bytes: usize,
}

impl Credit {
    const FULL: Self = Self { requests: 1, bytes: MAX_READ_AHEAD_BYTES };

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
        if this.connection.billing.has_discarded_enough() {
            let timer = this.last_chance.get_or_insert_with(|| Box::pin(sleep(LAST_CHANCE)));
            return timer.as_mut().poll(cx).map(|()| Err(io::ErrorKind::ConnectionAborted.into()));
        }
        // One large read can exceed the allowance before its request is admitted.
        this.last_chance = None;
        ready!(this.poll_pause(cx));
        if std::mem::take(&mut this.is_flushed) && this.connection.needs_input() {
            this.renew_credit();
        }
        let input = this.poll_input(cx, buf);
        if input.is_pending() {
            this.count_wake();
        }
        input
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        (self.is_flushed, self.has_responded) = (false, true);
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes))?;
        self.connection.billing.charge(written);
        self.wakes = 0;
        if self.pause.take().is_some() {
            // Its timer may have been all that would wake the reader.
            cx.waker().wake_by_ref();
        }
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_flushed = true;
        if !self.held_back.is_empty()
            && self.connection.needs_input()
            && !self.connection.billing.has_discarded_enough()
            && self.poll_pause(cx).is_ready()
        {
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
