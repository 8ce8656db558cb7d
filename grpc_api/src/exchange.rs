//! One gRPC request: the messages that arrive, those that go back, and the final status.
pub(crate) mod input;

use crate::call::{Call, Client};
use crate::framing;
use crate::gateway::unavailable;
use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use http_body::Frame;
use http_body_util::StreamBody;
use input::Input;
use prost::Message;
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http;
use troupe_actors::client::memory::MemoryShare;

/// The limit for messages that carry no user data.
const SMALL_MESSAGE_BYTES: usize = 1 << 20;

pub(crate) type Responder = oneshot::Sender<http::Response<Body>>;
/// A message and its memory.
pub(crate) type Received<M> = (M, Arc<MemoryShare>);

pub(crate) struct Exchange {
    pub(crate) client: Rc<Client>,
    pub(crate) max_message_bytes: usize,
    has_user_data: bool,
    input: Input,
    responder: Option<Responder>,
    /// A single response waits here, so that it is written together with the headers and the status.
    response: Option<Bytes>,
    stream: Option<(mpsc::Sender<Bytes>, oneshot::Sender<Status>)>,
    _permit: OwnedSemaphorePermit,
}

pub(crate) fn busy(full: String) -> Status {
    Status::unavailable(format!("SERVER_BUSY: {full}"))
}

impl Exchange {
    pub(crate) fn new(
        client: Rc<Client>,
        body: Body,
        responder: Responder,
        permit: OwnedSemaphorePermit,
    ) -> Self {
        Self {
            input: Input::new(client.clone(), body),
            client,
            max_message_bytes: SMALL_MESSAGE_BYTES,
            has_user_data: false,
            responder: Some(responder),
            response: None,
            stream: None,
            _permit: permit,
        }
    }

    /// Raises the limit on a message to `limits.body`, and lets its lists be as long as memory allows.
    pub(crate) fn allow_user_data(&mut self) {
        self.has_user_data = true;
        self.max_message_bytes = self.client.shared.parts.config.limits.body.as_usize();
    }

    /// Returns the next message, or `None` at the end of the stream. Safe to cancel.
    pub(crate) async fn receive<M: Message + Default>(
        &mut self,
    ) -> Result<Option<Received<M>>, Status> {
        let input = &mut self.input;
        if !input.begin(self.max_message_bytes, self.stream.is_some()).await? {
            return Ok(None);
        }
        while !input.is_complete() {
            input.reserve().map_err(busy)?;
            input.read_more().await.inspect_err(|_| input.abandon())?;
        }
        let decoded = if self.has_user_data {
            self.client.decode(input.available())
        } else {
            framing::decode(input.available())
        };
        let (message, bytes) = decoded.inspect_err(|_| input.abandon())?;
        input.consume(input.available().len());
        input.end();
        let memory = self.client.charge(0);
        memory.grow(bytes).map_err(busy)?;
        Ok(Some((message, memory)))
    }

    /// Hands the input to a caller that reads messages piece by piece.
    pub(crate) fn take_input(&mut self) -> Input {
        std::mem::replace(&mut self.input, Input::new(self.client.clone(), Body::empty()))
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
        self.take_input();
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
        let frame = framing::encode(message).map(|it| self.client.outgoing(it));
        async { self.send_frame(frame?).await }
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
