//! Connects the two halves of an HTTP/2 stream to the bodies of a request and its response.
use bytes::Bytes;
use futures::future::BoxFuture;
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use http_body::{Body as _, Frame};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker, ready};
use tonic::Status;
use tonic::body::Body;

/// A connection compacts its unread input each time that this much more has arrived.
const COMPACTION_BYTES: u64 = 256 << 10;
/// Small frames are joined up to this size. A chunk leaves flow control as a whole when it is read.
const CHUNK_BYTES: usize = 16 << 10;

/// The bodies of one connection's requests.
#[derive(Default)]
pub(super) struct RequestBodies {
    open: Vec<Weak<Mutex<Input>>>,
    /// The bytes that the connection had read at the last compaction.
    compacted_at: u64,
}

impl RequestBodies {
    pub(super) fn add(&mut self, stream: RecvStream) -> RequestBody {
        let input = Input { stream, copied: VecDeque::new(), reader: Waker::noop().clone() };
        let input = Arc::new(Mutex::new(input));
        if self.open.len() == self.open.capacity() {
            self.open.retain(|input| input.strong_count() > 0);
            self.open.reserve(self.open.len());
        }
        self.open.push(Arc::downgrade(&input));
        RequestBody(input)
    }

    /// Copies unread frames out of the connection's buffers. Flow control counts only their data,
    /// but even one byte keeps a whole buffer alive.
    pub(super) fn compact_if_due(&mut self, bytes_read: u64) {
        if bytes_read - self.compacted_at >= COMPACTION_BYTES {
            self.compacted_at = bytes_read;
            self.open.iter().filter_map(Weak::upgrade).for_each(|input| input.lock().compact());
        }
    }
}

struct Input {
    stream: RecvStream,
    /// Data that comes before the rest of `stream`, and still counts towards its window.
    copied: VecDeque<Vec<u8>>,
    /// `h2` keeps one waker for a stream, so a compaction must use the reader's.
    reader: Waker,
}

impl Input {
    /// The end of the stream, or its error, remains for the reader.
    fn compact(&mut self) {
        let cx = &mut Context::from_waker(&self.reader);
        while let Poll::Ready(Some(Ok(data))) = self.stream.poll_data(cx) {
            match self.copied.back_mut().filter(|last| last.len() + data.len() <= CHUNK_BYTES) {
                Some(last) => last.extend_from_slice(&data),
                None => self.copied.push_back(data.to_vec()),
            }
        }
    }

    /// Lets the client send `bytes` more.
    fn release(&mut self, bytes: usize) {
        // Fails only if the stream has been reset.
        let _ = self.stream.flow_control().release_capacity(bytes);
    }
}

impl Drop for Input {
    fn drop(&mut self) {
        if !self.copied.is_empty() {
            self.release(self.copied.iter().map(Vec::len).sum());
        }
    }
}

/// The body of a request.
pub struct RequestBody(Arc<Mutex<Input>>);

impl RequestBody {
    /// Returns the next chunk, and lets the client send as much again.
    pub fn poll_data(&self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, h2::Error>>> {
        let mut input = self.0.lock();
        input.reader.clone_from(cx.waker());
        let data = match input.copied.pop_front() {
            Some(chunk) => Some(chunk.into()),
            None => ready!(input.stream.poll_data(cx)?),
        };
        data.as_ref().inspect(|data| input.release(data.len()));
        Poll::Ready(data.map(Ok))
    }

    /// Returns whether nothing is left to read.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        let input = self.0.lock();
        input.copied.is_empty() && input.stream.is_end_stream()
    }
}

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        self.poll_data(cx).map_ok(Frame::data).map_err(Status::from)
    }
}

/// Sends `response` once it is ready, or drops it if the client cancels the request.
pub(super) async fn respond(
    response: BoxFuture<'static, http::Response<Body>>,
    mut reply: SendResponse<Bytes>,
) {
    let (head, body) = tokio::select! {
        biased;
        response = response => response.into_parts(),
        _ = poll_fn(|cx| reply.poll_reset(cx)) => return,
    };
    let is_empty = body.is_end_stream();
    if let Ok(mut stream) = reply.send_response(http::Response::from_parts(head, ()), is_empty)
        && !is_empty
        && send_body(body, &mut stream).await.is_none()
    {
        stream.send_reset(Reason::INTERNAL_ERROR);
    }
}

/// Returns `None` if the body or the stream fails.
async fn send_body(mut body: Body, stream: &mut SendStream<Bytes>) -> Option<()> {
    loop {
        let frame = tokio::select! {
            biased;
            frame = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)) => frame.transpose().ok()?,
            _ = poll_fn(|cx| stream.poll_reset(cx)) => return None,
        };
        match frame.map(Frame::into_data) {
            Some(Ok(data)) => {
                wait_for_capacity(stream).await?;
                stream.send_data(data, false).ok()?;
            }
            Some(Err(frame)) => return stream.send_trailers(frame.into_trailers().ok()?).ok(),
            None => return stream.send_data(Bytes::new(), true).ok(),
        }
    }
}

/// Waits until the client's window exceeds the queued data. `h2` would queue any amount.
/// Returns `None` if the stream has ended.
pub async fn wait_for_capacity(stream: &mut SendStream<Bytes>) -> Option<()> {
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        poll_fn(|cx| stream.poll_capacity(cx)).await?.ok()?;
    }
    Some(())
}
