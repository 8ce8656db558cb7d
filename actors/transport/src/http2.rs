//! The server's side of an HTTP/2 connection, for both ports. It bounds the memory that `h2` uses
//! outside the node's limit.
pub use super::bodies::{RequestBody, wait_for_capacity};

use super::bodies::RequestBodies;
use super::tls::{Stream, Traffic};
use bytes::Bytes;
use h2::server::SendResponse;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use tokio::io::BufReader;

/// How every HTTP/2 connection begins.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0";

/// The limits that a connection starts with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// How much may arrive before the node has read it.
    pub window_bytes: u32,
    /// Maximum unread input for one stream.
    pub stream_window_bytes: u32,
    pub frame_bytes: u32,
    /// The memory for tracking small unread frames. A connection that needs more is closed.
    pub overhead_bytes: usize,
    /// A connection is closed after this many stream errors in all, since each queues a reset. Each
    /// late frame of a refused request can count as one.
    pub stream_errors: Option<usize>,
    /// How much of a response may be queued before [`wait_for_capacity`] waits.
    pub unsent_bytes: usize,
    pub concurrent_streams: u32,
    /// A connection with more streams in memory is closed, and at half as many its client is asked to
    /// reconnect. `h2` retains streams that are cancelled while they wait to send.
    pub retained_streams: usize,
    /// Maximum size of a request's headers.
    pub header_list_bytes: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            window_bytes: 1 << 20,
            stream_window_bytes: 512 << 10,
            // Senders make a system call for each frame, and the default of 16 KiB splits most batches.
            frame_bytes: 64 << 10,
            overhead_bytes: 64 << 20,
            stream_errors: None,
            unsent_bytes: 400 << 10,
            concurrent_streams: 256,
            retained_streams: 8192,
            header_list_bytes: 16 << 10,
        }
    }
}

impl Limits {
    /// Returns these limits with less room for input. A small frame that waits to be read can keep
    /// a buffer of the maximum frame size alive.
    #[must_use]
    pub const fn untrusted(self) -> Self {
        Self {
            window_bytes: 256 << 10,
            stream_window_bytes: 128 << 10,
            frame_bytes: 16 << 10,
            overhead_bytes: 1 << 20,
            stream_errors: Some(1024),
            ..self
        }
    }
}

/// A request, and the handle for its response.
pub type Exchange = (http::Request<RequestBody>, SendResponse<Bytes>);

/// An open connection. It makes progress only while it is polled.
pub struct Http2 {
    pub(super) inner: h2::server::Connection<BufReader<Stream>, Bytes>,
    /// The window of each stream, once it is a member's large one. Its input is then not compacted.
    pub(super) wide_window: Option<u32>,
    bodies: RequestBodies,
    traffic: Arc<Traffic>,
    retained_streams: usize,
}

impl Http2 {
    /// Reads the client's preface and announces `limits`.
    pub async fn handshake(stream: BufReader<Stream>, limits: Limits) -> Result<Self, h2::Error> {
        let traffic = stream.get_ref().traffic.clone();
        let inner = h2::server::Builder::new()
            .initial_window_size(limits.stream_window_bytes)
            .initial_connection_window_size(limits.window_bytes)
            .max_frame_size(limits.frame_bytes)
            .max_send_buffer_size(limits.unsent_bytes)
            .max_concurrent_streams(limits.concurrent_streams)
            .max_header_list_size(limits.header_list_bytes)
            .data_frame_budget(limits.overhead_bytes)
            .max_local_error_reset_streams(limits.stream_errors)
            .max_concurrent_reset_streams(limits.concurrent_streams as usize)
            // After a pause, many requests arrive together with their cancellations.
            .max_pending_accept_reset_streams(4 * limits.concurrent_streams as usize)
            .handshake(stream)
            .await?;
        let (bodies, retained_streams) = (RequestBodies::default(), limits.retained_streams);
        Ok(Self { inner, wide_window: None, bodies, traffic, retained_streams })
    }

    /// Returns the next request, or `None` once the connection has ended or must be closed.
    pub fn poll_request(&mut self, cx: &mut Context) -> Poll<Option<Exchange>> {
        while let Poll::Ready(accepted) = pin!(self.inner.accept()).poll(cx) {
            let Some(Ok((request, mut reply))) = accepted else { return Poll::Ready(None) };
            if reply.poll_reset(cx).is_pending() {
                return Poll::Ready(Some((request.map(|body| self.bodies.add(body)), reply)));
            }
        }
        match self.inner.num_wired_streams() {
            streams if streams > self.retained_streams => return Poll::Ready(None),
            streams if streams > self.retained_streams / 2 => self.go_away(),
            _ => {}
        }
        if self.wide_window.is_none() {
            self.bodies.compact_if_due(self.traffic.read.load(Ordering::Relaxed));
        }
        Poll::Pending
    }

    /// Asks the client to use another connection for new requests.
    pub fn go_away(&mut self) {
        self.inner.graceful_shutdown();
    }
}
