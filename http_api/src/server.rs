//! A node's HTTP server, which runs on its own threads and is started and stopped as a unit.
use crate::gate::socket::Socket;
use crate::gate::{DISCONNECT_TIMEOUT, gate, http2, listener};
use crate::limits::connection::Connection;
use crate::operation::{Operation, Wrap};
use crate::services::traces::gather_traces;
use crate::state::{Api, HttpParts, HttpState};
use crate::{openapi, routes};
use actix_http::HttpService;
use actix_http::error::DispatchError;
use actix_service::{IntoServiceFactory, Service, ServiceFactoryExt, fn_factory, fn_service};
use actix_web::body::MessageBody;
use actix_web::dev::{
    AppConfig, Server, ServerHandle, ServiceFactory, ServiceRequest, ServiceResponse,
};
use actix_web::rt::net::TcpStream;
use actix_web::{App, middleware, web};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc;
use std::thread::JoinHandle;
use tokio::time::timeout;
use troupe_actors::runtime::real_env::keep_blocking_thread;
use troupe_actors::transport::http2::PREFACE;
use troupe_actors::transport::tls::{Port, Stream};

/// Grace period for in-flight requests at shutdown.
const STOP_SECONDS: u64 = 10;
const MAX_UNSENT_BYTES: u32 = 128 << 10;

impl HttpState {
    /// Builds the shared state.
    ///
    /// # Errors
    /// Fails if two metrics have the same name, which is a bug.
    pub fn new(parts: HttpParts) -> Result<Arc<Self>, prometheus::Error> {
        Self::serving(api(&[], |_, route| route), parts)
    }
}

fn api(extra: &'static [Operation], wrap: Wrap) -> Api {
    let operations = routes::all().into_iter().chain(extra).collect();
    Api { operations, document: openapi::describe, wrap }
}

/// A handle to a running server. Dropping it does not stop the server; call `stop`.
pub struct HttpServer {
    address: SocketAddr,
    /// A second handle to the listening socket.
    socket: TcpListener,
    handle: ServerHandle,
    thread: Option<JoinHandle<io::Result<()>>>,
    state: Arc<HttpState>,
}

impl HttpServer {
    /// Returns the listening address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the state shared by the handlers.
    #[must_use]
    pub fn state(&self) -> &Arc<HttpState> {
        &self.state
    }

    /// Sends clients to other nodes without failing a request. Takes a few seconds at most.
    pub async fn drain(&self) {
        listener::close(&self.socket, &self.handle).await;
        self.state.stopping.send_replace(true);
        self.state.connections.drain().await;
    }

    /// Stops listening. If `graceful`, waits for in-flight requests to finish.
    pub async fn stop(mut self, graceful: bool) {
        drop(self.socket);
        self.state.stopping.send_replace(true);
        self.handle.stop(graceful).await;
        if let Some(thread) = self.thread.take() {
            // The server has stopped, so its thread is about to exit.
            let _ = thread.join();
        }
    }
}

/// Starts a server on `listener` in a dedicated thread.
///
/// # Errors
/// Fails if the listener is unusable or the thread cannot be spawned.
pub fn start(listener: TcpListener, parts: HttpParts) -> io::Result<HttpServer> {
    start_with(listener, parts, &[], |_, route| route)
}

/// Like [`start`], with further operations, and with `wrap` applied to every route.
pub fn start_with(
    listener: TcpListener,
    parts: HttpParts,
    extra: &'static [Operation],
    wrap: Wrap,
) -> io::Result<HttpServer> {
    let (address, socket) = (listener.local_addr()?, listener.try_clone()?);
    let state = HttpState::serving(api(extra, wrap), parts).map_err(io::Error::other)?;
    let (sender, receiver) = mpsc::channel();
    let shared = state.clone();
    let thread = std::thread::Builder::new().name("http".to_owned()).spawn(move || {
        actix_web::rt::System::new().block_on(async move {
            actix_web::rt::spawn(shared.connections.clone().sweep());
            actix_web::rt::spawn(gather_traces(shared.clone()));
            let server = match build(listener, shared) {
                Ok(server) => server,
                Err(error) => {
                    let _ = sender.send(Err(error));
                    return Ok(());
                }
            };
            let _ = sender.send(Ok(server.handle()));
            server.await
        })
    })?;
    let handle = receiver.recv().map_err(io::Error::other)??;
    Ok(HttpServer { address, socket, handle, thread: Some(thread), state })
}

/// Assembles the server from actix's parts, because its `HttpServer` cannot wrap a socket.
fn build(listener: TcpListener, state: Arc<HttpState>) -> io::Result<Server> {
    let http = &state.parts.config.http;
    let server = Server::build()
        .workers(http.workers)
        .max_concurrent_connections(state.connections.max_sockets.div_ceil(http.workers))
        .shutdown_timeout(STOP_SECONDS)
        .disable_signals();
    let stopping = server.graceful_shutdown_signal();
    let worker = move || {
        let (state, stopping) = (state.clone(), stopping.clone());
        fn_factory(move || {
            let stopping = stopping.clone();
            connection_service(state.clone(), move || {
                let stopping = stopping.clone();
                async move { stopping.notified().await }
            })
        })
    };
    Ok(server.listen("http", listener, worker)?.run())
}

/// Creates the service that runs each connection of a worker.
async fn connection_service<F: Future<Output = ()> + 'static>(
    state: Arc<HttpState>,
    stopping: impl Fn() -> F + 'static,
) -> Result<impl Service<TcpStream, Response = (), Error = DispatchError>, ()> {
    let http = &state.parts.config.http;
    actix_web::rt::spawn(keep_blocking_thread());
    let app = Rc::new(app(state.clone()).into_factory().new_service(AppConfig::default()).await?);
    let shared = app.clone();
    let shared = fn_factory(move || std::future::ready(Ok::<_, ()>(shared.clone())));
    let http1 = HttpService::build()
        .keep_alive(http.keep_alive)
        .client_request_timeout(http.header_timeout)
        .client_disconnect_timeout(DISCONNECT_TIMEOUT)
        .graceful_shutdown_signal(stopping)
        .on_connect_ext(|socket: &Socket, data| drop(data.insert(socket.connection.clone())))
        .h1(shared.map_err(|error: actix_web::Error| error.error_response()));
    let http1 = Rc::new(http1.new_service(()).await?);
    Ok(fn_service(move |socket: TcpStream| {
        let (state, app, http1) = (state.clone(), app.clone(), http1.clone());
        async move {
            let (stream, connection) = accept(&state, socket).await?;
            if !speaks_http2(&state, &stream).await? {
                return http1.call((Socket::new(stream, connection), None)).await;
            }
            Box::pin(http2::serve(&*app, &state, stream, connection)).await;
            Ok(())
        }
    }))
}

/// With TLS, the handshake has chosen the protocol. Without it, the client's first bytes tell.
async fn speaks_http2(state: &HttpState, stream: &Stream) -> io::Result<bool> {
    if state.parts.tls.is_some() {
        return Ok(stream.negotiated_protocol() == Some(b"h2"));
    }
    let (mut start, mut stopping) = ([0; 3], state.stopping.subscribe());
    let peek = timeout(state.parts.config.http.header_timeout, stream.socket().peek(&mut start));
    tokio::select! {
        biased;
        length = peek => length?.map(|_| start == PREFACE[..3]),
        _ = stopping.wait_for(|is_stopping| *is_stopping) => Ok(false),
    }
}

async fn accept(state: &HttpState, socket: TcpStream) -> io::Result<(Stream, Arc<Connection>)> {
    let from = socket.peer_addr()?;
    if let Some(tls) = state.parts.tls.as_ref().filter(|_| !state.strangers.admit(from.ip())) {
        tls.log_refusal(from, "its address has exceeded http.anonymous-per-second");
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    // Responses to a long pipeline take several writes, which Nagle's algorithm would delay.
    let _ = socket.set_nodelay(true);
    // Otherwise the system keeps megabytes for each client that has stopped reading, and a container
    // counts them. Data on its way is not limited, so far clients lose no speed.
    #[cfg(target_os = "linux")]
    let _ = socket2::SockRef::from(&socket).set_tcp_notsent_lowat(MAX_UNSENT_BYTES);
    // Added first, so that a slow handshake can be evicted like any idle connection.
    let connection = state.connections.add(&socket)?;
    let stream = match &state.parts.tls {
        Some(tls) => tls.accept(socket, Port::Clients).await?,
        None => socket.into(),
    };
    stream.certificate().inspect(|certificate| connection.identify(certificate));
    Ok((stream, connection))
}

/// Builds the application: all routes, wrapped in the gate. Tests drive it without a socket.
pub fn app(
    state: Arc<HttpState>,
) -> App<
    impl ServiceFactory<
        ServiceRequest,
        Config = (),
        Response = ServiceResponse<impl MessageBody>,
        Error = actix_web::Error,
        InitError = (),
    >,
> {
    App::new()
        .configure(|config| routes::register(config, &state.api.operations, state.api.wrap))
        .app_data(web::Data::from(state))
        .wrap(middleware::from_fn(gate))
}
