//! Converts the request of an HTTP/2 stream for actix, which uses older HTTP types, and sends its response.
use crate::limits::connection::{Connection, RequestGuard};
use actix_http::{BoxedPayloadStream, Payload};
use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::error::PayloadError;
use actix_web::http::header::{self, HeaderName, HeaderValue, HttpDate};
use actix_web::http::{Method, StatusCode, Version};
use actix_web::{HttpMessage, HttpResponse};
use bytes::Bytes;
use h2::SendStream;
use h2::server::SendResponse;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use troupe_actors::runtime::env::Env;
use troupe_actors::transport::http2::{RequestBody, wait_for_capacity};

/// As in HTTP/1.1.
const MAX_HEADERS: usize = 96;

/// Holds a stream's slot, and marks its connection as busy.
#[derive(Clone)]
pub(super) struct StreamGuard {
    pub(super) stream: Arc<Connection>,
    pub(super) turn: Arc<RequestGuard>,
}

/// Returns `None` if actix would not accept the request over HTTP/1.1 either.
pub(super) fn convert(
    request: http::Request<RequestBody>,
    reply: &mut SendResponse<Bytes>,
    stream: &Arc<Connection>,
) -> Option<actix_http::Request> {
    let (head, body) = request.into_parts();
    let has_body = !body.has_ended();
    let payload =
        if has_body { Payload::from(payload(body, stream.clone())) } else { Payload::None };
    let mut request = actix_http::Request::with_payload(payload);
    request.extensions_mut().insert(stream.clone());
    let converted = request.head_mut();
    converted.version = Version::HTTP_2;
    converted.method = Method::from_bytes(head.method.as_str().as_bytes()).ok()?;
    converted.uri = head.uri.path_and_query()?.as_str().parse().ok()?;
    if head.headers.len() > MAX_HEADERS {
        return None;
    }
    let headers = &mut converted.headers;
    for (name, value) in &head.headers {
        let name = HeaderName::from_bytes(name.as_ref()).ok()?;
        headers.append(name, HeaderValue::from_bytes(value.as_bytes()).ok()?);
    }
    if let Some(authority) = head.uri.authority() {
        headers.insert(header::HOST, authority.as_str().parse().ok()?);
    }
    // This is how the gate recognises a body of unknown length.
    if has_body && !headers.contains_key(header::CONTENT_LENGTH) {
        headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
    if has_body && head.headers.get("expect").is_some_and(|it| it == "100-continue") {
        reply.send_informational(http::Response::builder().status(100).body(()).ok()?).ok()?;
    }
    Some(request)
}

fn payload(body: RequestBody, stream: Arc<Connection>) -> BoxedPayloadStream {
    Box::pin(futures::stream::poll_fn(move |cx| {
        let counted = |data: Bytes| {
            // The user may be given limits while the request runs.
            stream.billing.charge(data.len());
            // A slice would keep the connection's whole buffer alive.
            Bytes::copy_from_slice(&data)
        };
        body.poll_data(cx).map_ok(counted).map_err(|_| PayloadError::Incomplete(None))
    }))
}

/// Queues `response` as fast as the client reads it. Gives up if the stream is reset.
pub(super) async fn respond(
    response: HttpResponse,
    mut reply: SendResponse<Bytes>,
    is_head: bool,
    (guard, env): (&StreamGuard, &Env),
) {
    let head = convert_head(&response, env);
    let is_empty = is_head || forbids_body(&response) || response.body().size().is_eof();
    if let Ok(mut stream) = reply.send_response(head, is_empty)
        && !is_empty
        && send_body(response.into_body(), &mut stream, guard).await.is_none()
    {
        stream.send_reset(h2::Reason::INTERNAL_ERROR);
    }
}

fn forbids_body(response: &HttpResponse) -> bool {
    matches!(response.status(), StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
}

fn convert_head(response: &HttpResponse, env: &Env) -> http::Response<()> {
    let now = UNIX_EPOCH + Duration::from_millis(env.clock.unix().get());
    let mut head = http::Response::builder()
        .status(response.status().as_u16())
        .header("date", HttpDate::from(now).to_string());
    let is_framing = |name: &HeaderName| {
        [header::CONNECTION, header::CONTENT_LENGTH, header::TRANSFER_ENCODING].contains(name)
    };
    for (name, value) in response.headers().iter().filter(|(name, _)| !is_framing(name)) {
        head = head.header(name.as_str(), value.as_bytes());
    }
    if let BodySize::Sized(length) = response.body().size()
        && !forbids_body(response)
    {
        head = head.header("content-length", length);
    }
    head.body(()).expect("invariant: both versions of the HTTP types accept the same headers")
}

/// Returns `None` if the body or the stream fails.
async fn send_body(
    mut body: BoxBody,
    stream: &mut SendStream<Bytes>,
    guard: &StreamGuard,
) -> Option<()> {
    let mut left = if let BodySize::Sized(length) = body.size() { length } else { u64::MAX };
    loop {
        let chunk = tokio::select! {
            biased;
            chunk = poll_fn(|cx| body.as_pin_mut().poll_next(cx)) => chunk.transpose().ok()?,
            _ = poll_fn(|cx| stream.poll_reset(cx)) => return None,
        };
        let data = chunk.as_deref().unwrap_or_default().to_vec();
        left = left.checked_sub(data.len() as u64)?;
        guard.stream.billing.charge(data.len());
        let is_last = chunk.is_none() || left == 0;
        let unsent = Unsent { data, _guard: guard.clone() };
        stream.send_data(Bytes::from_owner(unsent), is_last).ok()?;
        if is_last {
            return Some(());
        }
        wait_for_capacity(stream).await?;
    }
}

/// A chunk that has not been written yet. It is a copy, so that it does not keep a whole response alive.
struct Unsent {
    data: Vec<u8>,
    _guard: StreamGuard,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}
