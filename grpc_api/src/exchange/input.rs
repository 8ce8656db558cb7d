//! Reads the messages of a gRPC request piece by piece, and decompresses them.
//!
//! ```text
//! body ─► buffer ─► gzip, if the message is compressed ─► available()
//! ```
//! Nothing is read or decompressed before the caller asks for more. A caller that consumes each piece
//! can thus read a message of any size, and a decompression bomb stops at the caller's limit.
//! Memory is counted as bytes arrive, never as they are announced. All methods are safe to cancel.
use crate::call::Client;
use crate::framing::{self, HEADER_BYTES};
use bytes::buf::Writer;
use bytes::{Buf, BufMut, BytesMut};
use flate2::write::GzDecoder;
use futures::FutureExt;
use http_body_util::BodyExt;
use std::io::{self, Write};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::MetadataValue;
use troupe_actors::client::memory::{MemoryShare, SMALL};
use troupe_types::Moment;

/// The memory of a decompressor: its window, tables and output buffer.
const GZIP_STATE_BYTES: usize = 80 << 10;
/// Up to this much is copied before a wait, so that it does not keep the space of consumed bytes.
const REMAINDER_BYTES: usize = 8 << 10;

pub(crate) struct Input {
    client: Rc<Client>,
    body: Body,
    buffer: BytesMut,
    /// Whether a message has begun and not ended.
    is_open: bool,
    /// The bytes of that message that are in `buffer` or have yet to arrive.
    left: usize,
    gzip: Option<Box<Gzip>>,
    /// When the first wait for the message began, and the bytes that have arrived since.
    pace: Option<(Moment, u64)>,
    /// Counts the buffers, unless the message has arrived in one piece.
    memory: Option<Arc<MemoryShare>>,
}

struct Gzip {
    decoder: GzDecoder<Writer<BytesMut>>,
    output_bytes: usize,
    max_output_bytes: usize,
    is_finished: bool,
}

pub(crate) fn too_slow() -> Status {
    Status::deadline_exceeded("the message arrived too slowly")
}

fn truncated() -> Status {
    Status::invalid_argument("the message is truncated")
}

impl Gzip {
    fn new(client: &Client, max_output_bytes: usize) -> Result<Box<Self>, Status> {
        if client.encoding.as_ref().is_none_or(|it| it != "gzip") {
            let mut status = Status::unimplemented("compression needs `grpc-encoding: gzip`");
            let accepted = MetadataValue::from_static("gzip");
            status.metadata_mut().insert("grpc-accept-encoding", accepted);
            return Err(status);
        }
        let decoder = GzDecoder::new(BytesMut::new().writer());
        Ok(Box::new(Self { decoder, output_bytes: 0, max_output_bytes, is_finished: false }))
    }

    fn output(&self) -> &[u8] {
        self.decoder.get_ref().get_ref()
    }

    /// Produces some 32 KiB of output, and returns how much of `input` it has used. `input` is the start
    /// of the message's last `rest_bytes`.
    fn step(&mut self, input: &[u8], rest_bytes: usize) -> Result<usize, Status> {
        let invalid = |error| Status::invalid_argument(format!("invalid gzip data: {error}"));
        let before = self.output().len();
        let used = self.decoder.write(input).map_err(invalid)?;
        if used == rest_bytes {
            self.decoder.try_finish().map_err(invalid)?;
            self.is_finished = true;
        } else if used == 0 {
            return Err(invalid(io::Error::other("more bytes follow its end")));
        }
        self.output_bytes += self.output().len() - before;
        if self.output_bytes > self.max_output_bytes {
            return Err(Status::resource_exhausted(format!(
                "TOO_LARGE: the message decompresses to more than {} bytes",
                self.max_output_bytes
            )));
        }
        Ok(used)
    }
}

impl Input {
    pub(super) fn new(client: Rc<Client>, body: Body) -> Self {
        let buffer = BytesMut::new();
        Self { client, body, buffer, is_open: false, left: 0, gzip: None, pace: None, memory: None }
    }

    /// Begins the next message, unless one is open. Returns `false` at the end of the stream.
    /// A stream that `may_idle` can take any time to send the first byte.
    pub(crate) async fn begin(&mut self, max_bytes: usize, may_idle: bool) -> Result<bool, Status> {
        // A stream of messages that start no call would otherwise never let other tasks run.
        tokio::task::coop::consume_budget().await;
        while !self.is_open {
            if let Some(header) = framing::header(&self.buffer, max_bytes)? {
                if header.is_compressed {
                    self.gzip = Some(Gzip::new(&self.client, max_bytes)?);
                }
                self.buffer.advance(HEADER_BYTES);
                self.client.received.update(|before| before + HEADER_BYTES);
                (self.is_open, self.left) = (true, header.length);
            } else if !self.fetch(may_idle && self.buffer.is_empty()).await? {
                return if self.buffer.is_empty() { Ok(false) } else { Err(truncated()) };
            }
        }
        Ok(true)
    }

    /// Returns the next bytes of the message.
    pub(crate) fn available(&self) -> &[u8] {
        match &self.gzip {
            Some(gzip) => gzip.output(),
            None => &self.buffer[..self.left.min(self.buffer.len())],
        }
    }

    /// Returns whether the whole rest of the message is available.
    pub(crate) fn is_complete(&self) -> bool {
        self.gzip.as_ref().map_or(self.left <= self.buffer.len(), |it| it.is_finished)
    }

    pub(crate) fn is_compressed(&self) -> bool {
        self.gzip.is_some()
    }

    /// Takes one step towards making more of the message available. Fails if there is no more.
    pub(crate) async fn read_more(&mut self) -> Result<(), Status> {
        if self.is_complete() {
            return Err(truncated());
        }
        tokio::task::coop::consume_budget().await;
        match &mut self.gzip {
            Some(gzip) if self.left == 0 || !self.buffer.is_empty() => {
                let input = &self.buffer[..self.left.min(self.buffer.len())];
                let used = gzip.step(input, self.left)?;
                self.buffer.advance(used);
                self.left -= used;
                Ok(())
            }
            Some(_) | None => self.fetch(false).await?.then_some(()).ok_or_else(truncated),
        }
    }

    /// Fails if what has been read does not fit in memory. Call it before each step of a long read.
    pub(crate) fn reserve(&mut self) -> Result<(), String> {
        let bytes = self.memory_bytes();
        self.memory.get_or_insert_with(|| self.client.charge(0)).grow(bytes)
    }

    /// Discards the first `bytes` that are available. The client's next call pays for them.
    pub(crate) fn consume(&mut self, bytes: usize) {
        let buffer = match &mut self.gzip {
            Some(gzip) => gzip.decoder.get_mut().get_mut(),
            None => {
                self.left -= bytes;
                &mut self.buffer
            }
        };
        buffer.advance(bytes);
        if bytes > buffer.len().max(SMALL as usize) {
            (*buffer, self.memory) = (BytesMut::from(&buffer[..]), None);
        }
        self.client.received.update(|before| before + bytes);
    }

    /// Ends a message that has been consumed.
    pub(crate) fn end(&mut self) {
        // An idle stream keeps no space.
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
        }
        (self.is_open, self.gzip, self.pace, self.memory) = (false, None, None, None);
    }

    /// Charges the user for a message that has failed, since no call will.
    pub(crate) fn abandon(&self) {
        self.client.charge(self.client.received.take() + self.available().len());
    }

    /// Measures the client's speed anew, after the node itself has stopped reading for a while.
    pub(crate) fn restart_clock(&mut self) {
        self.pace = None;
    }

    fn memory_bytes(&self) -> u64 {
        // A small message that needs no wait must always fit, so its decompressor is not counted.
        let gzip = self.gzip.as_ref().filter(|it| it.output_bytes > 0 || self.pace.is_some());
        (self.buffer.len() + gzip.map_or(0, |it| GZIP_STATE_BYTES + it.output().len())) as u64
    }

    /// Appends the next piece of the body to the buffer. Returns `false` at its end.
    async fn fetch(&mut self, is_idle: bool) -> Result<bool, Status> {
        let frame = if is_idle {
            self.body.frame().await
        } else if let Some(frame) = self.body.frame().now_or_never() {
            frame
        } else {
            let (env, limits) = (self.client.shared.env(), &self.client.shared.parts.config.limits);
            let (since, arrived) = *self.pace.get_or_insert_with(|| (env.now(), 0));
            if self.buffer.len() <= REMAINDER_BYTES {
                self.buffer = BytesMut::from(&self.buffer[..]);
            }
            let bytes = self.memory_bytes();
            self.memory.get_or_insert_with(|| self.client.charge(0)).hold(bytes);
            let earned = Duration::from_secs(arrived / limits.body_min_rate.bytes());
            let next = env.timeout(limits.body_base, self.body.frame());
            let next = env.within(since.after(limits.body_base + earned), next);
            next.await.flatten().ok_or_else(too_slow)?
        };
        let Some(frame) = frame.transpose()? else { return Ok(false) };
        let data = frame.into_data().unwrap_or_default();
        self.buffer.extend_from_slice(&data);
        if let Some((_, arrived)) = &mut self.pace {
            *arrived += data.len() as u64;
        }
        Ok(true)
    }
}
