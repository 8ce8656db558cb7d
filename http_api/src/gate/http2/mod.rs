//! Serves the requests of an HTTP/2 connection concurrently, through the same gate and routes as HTTP/1.1.
//!
//! Each stream counts as a [`Connection`], with its own slot and timeouts. A handler runs to its end even
//! if its stream is reset, so cancelling frees no slot early.
//!
//! Frames and header compression cost the node work and memory that no limit of a user covers. So the gate
//! refuses strangers and users with limits, and their first request closes the connection.
mod exchange;

use crate::gate::DISCONNECT_TIMEOUT;
use crate::limits::connection::{Connection, Phase, RequestGuard};
use crate::state::HttpState;
use actix_service::Service;
use actix_web::body::MessageBody;
use actix_web::dev::ServiceResponse;
use actix_web::http::Version;
use exchange::StreamGuard;
use futures::future::{LocalBoxFuture, maybe_done};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use tokio::io::BufReader;
use tokio::time::{Sleep, sleep, timeout};
use troupe_actors::transport::http2::{Exchange, Http2, Limits, PREFACE};
use troupe_actors::transport::tls::{Stream, Traffic};

/// The lowest limit that RFC 9113 recommends.
const MAX_STREAMS: u32 = 100;
/// A connection yields to the others of its worker after starting this many requests.
const REQUESTS_PER_POLL: usize = 32;
/// With TLS, how much a client may send before one of its requests has been admitted.
const STRANGER_BYTES: u64 = 16 << 10;

fn limits() -> Limits {
    Limits {
        // It takes eight unread bodies to hold up the others.
        window_bytes: 2 << 20,
        stream_window_bytes: 256 << 10,
        frame_bytes: 16 << 10,
        concurrent_streams: MAX_STREAMS,
        unsent_bytes: 64 << 10,
        // Enough for the longest key, percent-encoded, as both bounds of a scan.
        header_list_bytes: 64 << 10,
        ..Limits::default()
    }
}

/// Runs the connection until either side closes it, and its handlers have finished.
pub(crate) async fn serve<S, B>(
    app: &S,
    state: &HttpState,
    stream: Stream,
    connection: Arc<Connection>,
) where
    S: Service<actix_http::Request, Response = ServiceResponse<B>, Error = actix_web::Error>,
    B: MessageBody + 'static,
{
    let (traffic, header_timeout) =
        (stream.traffic.clone(), state.parts.config.http.header_timeout);
    traffic.limit_input(state.parts.tls.as_ref().and(Some(STRANGER_BYTES)));
    let handshake = Http2::handshake(BufReader::with_capacity(PREFACE.len(), stream), limits());
    let Ok(Ok(http2)) = timeout(header_timeout, handshake).await else { return };
    let call = |request| {
        let response = app.call(request).map(|result| match result {
            Ok(response) => response.map_into_boxed_body().into(),
            Err(error) => error.error_response(),
        });
        response.boxed_local()
    };
    let mut session = Session {
        call: &call,
        state,
        http2,
        connection,
        traffic,
        running: FuturesUnordered::new(),
        turn: Weak::new(),
        idle: Some(Box::pin(sleep(header_timeout))),
        is_closing: false,
    };
    let mut stopping = state.stopping.subscribe();
    let mut stopping = pin!(stopping.wait_for(|is_stopping| *is_stopping).map(drop).fuse());
    loop {
        tokio::select! {
            biased;
            () = &mut stopping => session.close(),
            () = poll_fn(|cx| session.poll(cx)) => break,
        }
    }
    let Session { http2, connection, running, .. } = session;
    drop(http2);
    tokio::join!(connection.linger(), running.count());
}

type ResponseFuture<'a> = LocalBoxFuture<'a, actix_web::HttpResponse>;

struct Session<'a> {
    call: &'a dyn Fn(actix_http::Request) -> ResponseFuture<'a>,
    state: &'a HttpState,
    http2: Http2,
    connection: Arc<Connection>,
    traffic: Arc<Traffic>,
    /// The running requests. Each returns whether the connection may stay open.
    running: FuturesUnordered<LocalBoxFuture<'a, bool>>,
    /// Alive while any request is running or has unsent data.
    turn: Weak<RequestGuard>,
    /// `None` while a request is running.
    idle: Option<Pin<Box<Sleep>>>,
    is_closing: bool,
}

impl Session<'_> {
    /// Completes when the connection should be dropped.
    fn poll(&mut self, cx: &mut Context) -> Poll<()> {
        while let Poll::Ready(Some(keeps_alive)) = self.running.poll_next_unpin(cx) {
            if !keeps_alive {
                self.close();
            }
        }
        for _ in 0..REQUESTS_PER_POLL {
            match self.http2.poll_request(cx) {
                Poll::Ready(Some(exchange)) => self.start(exchange, cx),
                Poll::Ready(None) => return Poll::Ready(()),
                Poll::Pending => break,
            }
            // Poll again, to run the new request and accept any that remain.
            cx.waker().wake_by_ref();
        }
        self.poll_idle(cx)
    }

    /// Closes a connection that has been idle for too long. Completes if its client does not react.
    fn poll_idle(&mut self, cx: &mut Context) -> Poll<()> {
        if self.turn.strong_count() > 0 {
            return Poll::Pending;
        }
        let keep_alive = self.state.parts.config.http.keep_alive;
        let wait = if self.is_closing { DISCONNECT_TIMEOUT } else { keep_alive };
        ready!(self.idle.get_or_insert_with(|| Box::pin(sleep(wait))).as_mut().poll(cx));
        if self.is_closing {
            return Poll::Ready(());
        }
        self.close();
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Lets the running requests finish, and refuses new ones in a way that clients may retry.
    fn close(&mut self) {
        if !std::mem::replace(&mut self.is_closing, true) {
            self.idle = None;
            self.http2.go_away();
        }
    }

    fn start(&mut self, (request, mut reply): Exchange, cx: &mut Context) {
        if self.is_closing {
            return reply.send_reset(h2::Reason::REFUSED_STREAM);
        }
        let guard = self.open_stream();
        let is_head = request.method() == http::Method::HEAD;
        let Some(request) = exchange::convert(request, &mut reply, &guard.stream) else {
            reply.send_reset(h2::Reason::PROTOCOL_ERROR);
            return self.close();
        };
        // The first poll takes the request through the gate, which finds out who has sent it.
        let mut response = maybe_done((self.call)(request));
        let _ = response.poll_unpin(cx);
        match guard.stream.billing.is_limited() {
            true => self.dismiss(&guard),
            false => self.traffic.limit_input(None),
        }
        let env = &self.state.parts.env;
        let serve = async move {
            tokio::select! {
                biased;
                _ = poll_fn(|cx| reply.poll_reset(cx)) => guard.stream.note_reset(),
                () = &mut response => {}
            }
            (&mut response).await;
            let response = Pin::new(&mut response).take_output();
            let mut response = response.expect("invariant: the future has completed");
            // actix reuses response heads. One left over from HTTP/1.0 would close the connection.
            response.head_mut().version = Version::HTTP_2;
            let keeps_alive = response.head().keep_alive();
            exchange::respond(response, reply, is_head, (&guard, env)).await;
            keeps_alive
        };
        // The gate catches the panics of handlers, but not those of their bodies.
        self.running.push(
            AssertUnwindSafe(serve).catch_unwind().map(Result::unwrap_or_default).boxed_local(),
        );
    }

    /// Closes the connection of a refused caller. An unread refusal must not keep it from being evicted.
    fn dismiss(&mut self, guard: &StreamGuard) {
        let is_only_request = Arc::strong_count(&guard.turn) == 1;
        if is_only_request {
            let now = self.state.parts.env.now();
            guard.turn.enter(Phase::Sending { late: now, until: now.after(DISCONNECT_TIMEOUT) });
        }
        self.close();
    }

    /// Marks the connection as busy, and adds a stream to it.
    fn open_stream(&mut self) -> StreamGuard {
        let turn = self.turn.upgrade().unwrap_or_else(|| RequestGuard::of(&self.connection).into());
        (self.turn, self.idle) = (Arc::downgrade(&turn), None);
        StreamGuard { stream: self.state.connections.add_stream(&self.connection), turn }
    }
}
