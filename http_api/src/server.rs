//! A node's HTTP server, which runs on its own threads and is started and stopped as a unit.
use crate::gate::gate;
use crate::routes;
use crate::state::{HttpParts, HttpState};
use actix_web::body::MessageBody;
use actix_web::dev::{ServerHandle, ServiceFactory, ServiceRequest, ServiceResponse};
use actix_web::{App, middleware, web};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::Duration;

/// Grace period for in-flight requests at shutdown.
const STOP_SECONDS: u64 = 10;
/// How long a client has to close its end of a connection that the server is closing.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of connections waiting to be accepted.
const BACKLOG: u32 = 1024;
/// Per-worker headroom above the limit, for probes and for connections that are still closing.
const EXTRA_CONNECTIONS: usize = 64;

/// A handle to a running server. Dropping it does not stop the server; call `stop`.
pub struct HttpServer {
    address: SocketAddr,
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

    /// Stops listening. If `graceful`, waits for in-flight requests to finish.
    pub async fn stop(mut self, graceful: bool) {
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
    let address = listener.local_addr()?;
    let state = HttpState::new(parts).map_err(io::Error::other)?;
    let (sender, receiver) = mpsc::channel();
    let shared = state.clone();
    let thread = std::thread::Builder::new().name("http".to_owned()).spawn(move || {
        actix_web::rt::System::new().block_on(async move {
            actix_web::rt::spawn(shared.connections.clone().sweep());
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
    Ok(HttpServer { address, handle, thread: Some(thread), state })
}

fn build(listener: TcpListener, state: Arc<HttpState>) -> io::Result<actix_web::dev::Server> {
    let http = state.parts.config.http.clone();
    let connections = state.connections.clone();
    let server = actix_web::HttpServer::new(move || app(state.clone()))
        .on_connect(move |socket, data| {
            // With no spare file descriptor, the connection still works but is not tracked.
            if let Some(Ok(connection)) = socket.downcast_ref().map(|s| connections.add(s)) {
                data.insert(connection);
            }
        })
        .workers(http.workers)
        .backlog(BACKLOG)
        .max_connections(http.max_connections + EXTRA_CONNECTIONS)
        .keep_alive(http.keep_alive)
        .client_request_timeout(http.header_timeout)
        .client_disconnect_timeout(DISCONNECT_TIMEOUT)
        .shutdown_timeout(STOP_SECONDS)
        .disable_signals()
        .listen(listener)?;
    Ok(server.run())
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
        .app_data(web::Data::from(state))
        .configure(routes::configure)
        .wrap(middleware::from_fn(gate))
}
