//! One gRPC request: the messages that arrive, those that go back, and the final status.
use crate::call::{Call, Client};
use crate::framing::{self, HEADER_BYTES};
use crate::gateway::unavailable;
use bytes::{Buf, Bytes, BytesMut};
use futures::{FutureExt, Stream, StreamExt, stream};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use prost::Message;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http;
use troupe_actors::client::memory::MemoryShare;
use troupe_types::Moment;

/// The limit for messages that carry no user data.
const SMALL_MESSAGE_BYTES: usize = 1 << 20;

pub(crate) type Responder = oneshot::Sender<http::Response<Body>>;
/// A message and its memory.
pub(crate) type Received<M> = (M, Arc<MemoryShare>);

pub(crate) struct Exchange {
    pub(crate) client: Rc<Client>,
    pub(crate) max_message_bytes: usize,
    body: Body,
    buffer: BytesMut,
    /// When the message in `buffer` began to arrive, and the memory for it.
    partial: Option<(Moment, Arc<MemoryShare>)>,
    responder: Option<Responder>,
    /// A single response waits here, so that it is written together with the headers and the status.
    response: Option<Bytes>,
    stream: Option<(mpsc::Sender<Bytes>, oneshot::Sender<Status>)>,
    _permit: OwnedSemaphorePermit,
}

pub(crate) fn busy(full: String) -> Status {
    Status::unavailable(format!("SERVER_BUSY: {full}"))
}

fn too_slow() -> Status {
    Status::deadline_exceeded("the message arrived too slowly")
}

impl Exchange {
    pub(crate) fn new(
        client: Rc<Client>,
        body: Body,
        responder: Responder,
        permit: OwnedSemaphorePermit,
    ) -> Self {
        Self {
            client,
            max_message_bytes: SMALL_MESSAGE_BYTES,
            body,
            buffer: BytesMut::new(),
            partial: None,
            responder: Some(responder),
            response: None,
            stream: None,
            _permit: permit,
        }
    }

    /// Raises the limit on a message to `limits.body`.
    pub(crate) fn allow_user_data(&mut self) {
        self.max_message_bytes = self.client.shared.parts.config.limits.body.as_usize();
    }

    /// Returns the next message, or `None` at the end of the stream. Safe to cancel.
    pub(crate) async fn receive<M: Message + Default>(
        &mut self,
    ) -> Result<Option<Received<M>>, Status> {
        // A stream of messages that start no call would otherwise never let other tasks run.
        tokio::task::coop::consume_budget().await;
        let Some(bytes) = self.fill().await? else { return Ok(None) };
        let decoded = framing::decode(&self.buffer[HEADER_BYTES..bytes]);
        // An invalid message starts no call, so it is charged at once.
        let (message, memory_bytes) = decoded.inspect_err(|_| drop(self.client.charge(bytes)))?;
        Ok(Some((message, self.consume(bytes, memory_bytes)?)))
    }

    /// Reads until the buffer starts with a whole frame, and returns its size.
    async fn fill(&mut self) -> Result<Option<usize>, Status> {
        let (env, limits) = (self.client.shared.env(), &self.client.shared.parts.config.limits);
        loop {
            let wanted = framing::frame_bytes(&self.buffer, self.max_message_bytes)?;
            if wanted.is_some_and(|bytes| bytes <= self.buffer.len()) {
                return Ok(wanted);
            }
            let frame = if self.buffer.is_empty()
                && let Some(frame) = self.body.frame().now_or_never()
            {
                frame
            } else if self.buffer.is_empty() && self.stream.is_some() {
                self.body.frame().await
            } else {
                let (since, memory) =
                    self.partial.get_or_insert_with(|| (env.now(), self.client.charge(0)));
                memory.grow(self.buffer.len() as u64).map_err(busy)?;
                let earned =
                    Duration::from_secs(self.buffer.len() as u64 / limits.body_min_rate.bytes());
                let next = env.timeout(limits.body_base, self.body.frame());
                env.within(since.after(limits.body_base + earned), next)
                    .await
                    .flatten()
                    .ok_or_else(too_slow)?
            };
            match frame.transpose()? {
                Some(frame) => {
                    self.buffer.extend_from_slice(&frame.into_data().unwrap_or_default())
                }
                None if self.buffer.is_empty() => return Ok(None),
                None => return Err(Status::invalid_argument("the message is truncated")),
            }
        }
    }

    fn consume(&mut self, bytes: usize, memory_bytes: u64) -> Result<Arc<MemoryShare>, Status> {
        self.buffer.advance(bytes);
        // An idle stream must not keep the space of its largest message.
        if bytes > self.buffer.len() {
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        self.partial = None;
        self.client.received.update(|before| before + bytes);
        let memory = self.client.charge(0);
        memory.grow(memory_bytes).map(|()| memory).map_err(busy)
    }

    /// Returns the only message of a request.
    pub(crate) async fn request<M: Message + Default>(&mut self) -> Result<Received<M>, Status> {
        self.receive().await?.ok_or_else(|| Status::invalid_argument("the request has no message"))
    }

    /// Serves a method with one request and one response. If a method changes something and its
    /// response can be large, it must call [`Call::reserve`] before the change.
    pub(crate) async fn unary<Q: Message + Default, R: Message>(
        &mut self,
        serve: impl AsyncFnOnce(&Call, Q) -> Result<R, Status>,
    ) -> Result<(), Status> {
        let (request, memory) = self.request().await?;
        let call = self.client.begin(Some(memory))?;
        let response = serve(&call, request).await?;
        call.reserve(response.encoded_len())?;
        drop(call);
        self.send(&response).await
    }

    /// Serves a stream in which each request gets one response, in order.
    pub(crate) async fn each<Q: Message + Default, R: Message>(
        &mut self,
        serve: impl AsyncFn(&Call, Q) -> Result<R, Status>,
    ) -> Result<(), Status> {
        self.start_stream();
        while let Some((request, memory)) = self.receive().await? {
            let response = serve(&self.client.begin(Some(memory))?, request).await?;
            self.send(&response).await?;
        }
        Ok(())
    }

    /// Discards any further input, which HTTP/2 would otherwise buffer.
    pub(crate) fn close_input(&mut self) {
        (self.body, self.buffer) = Default::default();
    }

    /// Sends the headers now, and from then on each message as it is ready.
    pub(crate) fn start_stream(&mut self) {
        let ((sender, mut messages), (end, status)) = (mpsc::channel(1), oneshot::channel());
        self.stream = Some((sender, end));
        self.respond(stream::poll_fn(move |cx| messages.poll_recv(cx)), async {
            status.await.unwrap_or_else(|_| unavailable())
        });
    }

    /// Encodes `message` at once. In a stream, the future waits until the client has read the earlier ones.
    pub(crate) fn send<M: Message>(
        &mut self,
        message: &M,
    ) -> impl Future<Output = Result<(), Status>> + use<'_, M> {
        self.send_frame(self.client.outgoing(framing::encode(message)))
    }

    /// Like [`Self::send`], but fails if memory is short. The watcher must then open a new stream.
    pub(crate) async fn send_event(&mut self, message: &impl Message) -> Result<(), Status> {
        self.client.charge(0).grow(message.encoded_len() as u64).map_err(busy)?;
        self.send(message).await
    }

    async fn send_frame(&mut self, frame: Bytes) -> Result<(), Status> {
        match &self.stream {
            Some((messages, _)) => {
                messages.send(frame).await.map_err(|_| Status::cancelled("the client has gone"))?
            }
            None => self.response = Some(frame),
        }
        Ok(())
    }

    /// Completes when the client has left a stream.
    pub(crate) fn closed(&self) -> impl Future<Output = ()> + use<> {
        let messages = self.stream.as_ref().expect("invariant: the stream has started").0.clone();
        async move { messages.closed().await }
    }

    pub(crate) fn finish(mut self, result: Result<(), Status>) {
        match (self.stream.take(), result) {
            (Some((_, end)), result) => {
                drop(end.send(result.err().unwrap_or_else(|| Status::ok(""))))
            }
            (None, Ok(())) => self.respond(stream::empty(), async { Status::ok("") }),
            (None, Err(status)) => {
                drop(self.responder.and_then(|it| it.send(status.into_http()).err()))
            }
        }
    }

    fn respond(
        &mut self,
        messages: impl Stream<Item = Bytes> + Send + 'static,
        status: impl Future<Output = Status> + Send + 'static,
    ) {
        let trailers = stream::once(status).map(|status| {
            let mut trailers = http::HeaderMap::new();
            status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))
        });
        let frames = stream::iter(self.response.take())
            .chain(messages)
            .map(|it| Ok(Frame::data(it)))
            .chain(trailers);
        let mut response = http::Response::new(Body::new(StreamBody::new(frames)));
        response
            .headers_mut()
            .insert(http::header::CONTENT_TYPE, tonic::metadata::GRPC_CONTENT_TYPE);
        if let Some(responder) = self.responder.take() {
            let _ = responder.send(response);
        }
    }
}
