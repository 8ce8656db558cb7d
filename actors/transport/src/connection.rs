//! Serves one incoming connection. It uses the crate `h2` directly, because tonic's server cannot
//! change a connection's flow-control windows, and its layers slow every request.
//!
//! HTTP/2 buffers up to a window of input outside the node's memory limit. So every connection
//! starts with small windows, and gets large ones with the first request from a member. They grow again
//! if that member turns out to be far.
use super::admission::Admission;
use super::bodies::respond;
use super::clients::Remote;
use super::http2::{Http2, Limits, PREFACE};
use super::options::ServerOptions;
use super::receive_snapshot::MAX_WAITING;
use super::server::{Phase, reached};
use super::tls::Stream;
use futures::FutureExt;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::watch;
use tonic::body::Body;

pub(super) struct Connection {
    pub(super) admission: Admission,
    pub(super) remote: Arc<Remote>,
    pub(super) limits: Limits,
    pub(super) phases: watch::Receiver<Phase>,
}

impl Connection {
    /// Runs until either side closes the connection. Connection errors are not logged.
    pub(super) async fn serve(self, stream: Stream) {
        let mut stream = BufReader::with_capacity(PREFACE.len(), stream);
        let Some(Ok(start)) = self.unless_draining(stream.fill_buf()).await else { return };
        if PREFACE.starts_with(start) {
            self.serve_http2(stream).await;
        } else {
            self.serve_http1(stream).await;
        }
    }

    async fn unless_draining<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            done = work => Some(done),
            () = reached(self.phases.clone(), Phase::Draining) => None,
        }
    }

    /// Serves PD's HTTP paths.
    async fn serve_http1(&self, stream: BufReader<Stream>) {
        let service = hyper::service::service_fn(|request: http::Request<_>| {
            self.admission.call(request.map(Body::new), &self.remote).never_error()
        });
        let mut builder = hyper::server::conn::http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(self.admission.options().http1_idle);
        let mut http1 = pin!(builder.serve_connection(TokioIo::new(stream), service));
        if self.unless_draining(&mut http1).await.is_none() {
            http1.as_mut().graceful_shutdown();
            let _ = http1.await;
        }
    }

    async fn serve_http2(&self, stream: BufReader<Stream>) {
        let (options, read) = (self.admission.options(), &self.remote.traffic.read);
        let handshake = Http2::handshake(stream, self.limits);
        let Some(Ok(mut http2)) = self.unless_draining(handshake).await else { return };
        let pings = http2.inner.ping_pong().expect("invariant: this is the first call");
        let mut silent = pin!(until_silent(pings, read, options.transport.keepalive));
        let mut draining = pin!(reached(self.phases.clone(), Phase::Draining).fuse());
        loop {
            tokio::select! {
                biased;
                () = poll_fn(|cx| self.poll_requests(&mut http2, cx)) => return,
                () = &mut draining => http2.go_away(),
                () = &mut silent => break,
            }
        }
        // This tells a client that was only paused which of its requests it may repeat.
        http2.inner.abrupt_shutdown(h2::Reason::NO_ERROR);
        let _ = poll_fn(|cx| http2.inner.poll_closed(cx)).now_or_never();
    }

    /// Starts a task for each request, until the connection has ended or must be closed.
    fn poll_requests(&self, http2: &mut Http2, cx: &mut Context) -> Poll<()> {
        while let Poll::Ready(accepted) = http2.poll_request(cx) {
            let Some((request, reply)) = accepted else { return Poll::Ready(()) };
            tokio::spawn(respond(self.admission.call(request.map(Body::new), &self.remote), reply));
        }
        if self.remote.is_member() {
            let options = self.admission.options();
            let window = match self.admission.distance_to(&self.remote) {
                Some(round_trip) => options.transport.window_for(round_trip),
                None => options.transport.window_bytes,
            };
            if http2.wide_window < Some(window) && widen(http2, window, options).is_ok() {
                http2.wide_window = Some(window);
                // The next poll announces the new windows.
                cx.waker().wake_by_ref();
            }
        }
        Poll::Pending
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // Requests that are still running share the second handle to the socket.
        self.remote.close();
    }
}

/// Sets the windows for a member. Fails until it has acknowledged the previous settings.
fn widen(http2: &mut Http2, window: u32, options: &ServerOptions) -> Result<(), h2::Error> {
    const LARGEST: u32 = i32::MAX.unsigned_abs();
    // All incoming snapshots may share a connection, and those that wait must not block the others.
    let streams = u32::try_from(options.snapshots_in_flight + MAX_WAITING + 1).unwrap_or(LARGEST);
    http2.inner.set_initial_window_size(window)?;
    http2.inner.set_target_window_size(window.saturating_mul(streams).min(LARGEST));
    Ok(())
}

/// Completes when nothing has arrived for a `period`, nor in the period after a ping.
async fn until_silent(mut pings: h2::PingPong, read: &AtomicU64, period: Duration) {
    let mut seen = read.load(Ordering::Relaxed);
    let mut has_input = || {
        let before = std::mem::replace(&mut seen, read.load(Ordering::Relaxed));
        seen > before
    };
    loop {
        tokio::time::sleep(period).await;
        if has_input() {
            continue;
        }
        let mut pong = pin!(pings.ping(h2::Ping::opaque()));
        while tokio::time::timeout(period, &mut pong).await.is_err() {
            if !has_input() {
                return;
            }
        }
    }
}
