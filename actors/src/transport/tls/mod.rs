//! TLS for both ports of a node, with certificates that reload while it runs. See `docs/SECURITY.md`.
//!
//! | file | subject |
//! |---|---|
//! | `files` | reading and checking a directory of certificates |
//! | `stream` | a connection with or without TLS, and the certificate at its other end |
//! | `short_chain` | a limit on the work that a stranger can cause |
//! | `errors` | plain descriptions of what went wrong |
mod errors;
mod files;
mod short_chain;
mod stream;

pub use errors::{TlsError, explain, is_rejection};
pub use files::client_config;
pub use stream::{Certificate, Stream};

use arc_swap::ArcSwap;
use files::{Files, NodeCredentials};
use parking_lot::Mutex;
use rustls::ClientConfig;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_rustls::{TlsAcceptor, TlsConnector};

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a rejected client has to read the reason.
const LINGER: Duration = Duration::from_secs(1);
/// Anyone can provoke a refusal, so they must not fill the log.
const REFUSALS_LOGGED_PER_SECOND: u32 = 10;
/// The first byte of every TLS connection.
const HANDSHAKE_RECORD: u8 = 22;
const TLS_REQUIRED: &[u8] = b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n\
    This port requires TLS. Use an https:// address, and pass --certs to troupe.\n";

/// Which of a node's ports a connection has arrived at.
#[derive(Clone, Copy, Debug)]
pub enum Port {
    /// Requires a certificate.
    Nodes,
    /// Also admits clients without a certificate, so that probes work.
    Clients,
}

/// A node's certificates. Cheap to clone.
#[derive(Clone)]
pub struct Tls(Arc<Shared>);

struct Shared {
    folder: PathBuf,
    /// The advertised addresses, which every new certificate must name.
    addresses: Vec<String>,
    current: ArcSwap<NodeCredentials>,
    /// The start of the current second, and the refusals in it.
    refusals: Mutex<(Instant, u32)>,
}

impl Tls {
    /// Reads `ca.crt`, `node.crt` and `node.key` in `folder`.
    ///
    /// # Errors
    /// Fails unless others would accept the certificate from a node at `addresses`.
    pub fn load(folder: &Path, addresses: &[&str]) -> Result<Self, TlsError> {
        let addresses: Vec<_> = addresses.iter().map(|it| (*it).to_owned()).collect();
        let current = ArcSwap::from_pointee(Files::of_node(folder)?.check_node(&addresses)?);
        let refusals = Mutex::new((Instant::now(), 0));
        Ok(Self(Arc::new(Shared { folder: folder.to_owned(), addresses, current, refusals })))
    }

    /// Uses the files for new connections if they have changed, and returns whether they had.
    ///
    /// # Errors
    /// Fails as [`Tls::load`] does, and then keeps the previous certificates.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let files = Files::of_node(&self.0.folder)?;
        if files == self.0.current.load().files {
            return Ok(false);
        }
        self.0.current.store(Arc::new(files.check_node(&self.0.addresses)?));
        Ok(true)
    }

    /// Reloads every second until the last clone is dropped. The disk may stall, so this has a thread of its own.
    pub fn keep_reloading(&self) {
        let shared = Arc::downgrade(&self.0);
        std::thread::spawn(move || {
            let mut last_error = None;
            while let Some(result) = shared.upgrade().map(|shared| Self(shared).reload()) {
                match &result {
                    Ok(true) => tracing::info!("reloaded the certificates"),
                    Err(error) if last_error.as_ref() != Some(error) => {
                        tracing::warn!(%error, "keeping the previous certificates");
                    }
                    Ok(false) | Err(_) => {}
                }
                last_error = result.err();
                std::thread::sleep(RELOAD_INTERVAL);
            }
        });
    }

    /// Returns whether this node's certificate names the host of `address`.
    #[must_use]
    pub fn names(&self, address: &str) -> bool {
        self.0.current.load().certificate.names(address)
    }

    /// Returns the settings with which this node connects to others.
    #[must_use]
    pub fn client_config(&self) -> ClientConfig {
        ClientConfig::clone(&self.0.current.load().outgoing)
    }

    /// Performs the handshake with the node at `address`, whose certificate must name that host.
    pub(super) async fn connect(&self, socket: TcpStream, address: &str) -> io::Result<Stream> {
        let host = stream::host_of(address).ok_or(io::ErrorKind::InvalidInput)?;
        let connector = TlsConnector::from(self.0.current.load().outgoing.clone());
        Ok(Stream::encrypted(connector.connect(host, socket).await?.into(), None))
    }

    /// Performs the server's side of the handshake.
    ///
    /// # Errors
    /// Fails if the client is too slow, does not use TLS, or has an invalid certificate.
    pub async fn accept(&self, socket: TcpStream, port: Port) -> io::Result<Stream> {
        timeout(HANDSHAKE_TIMEOUT, self.handshake(socket, port)).await?
    }

    async fn handshake(&self, mut socket: TcpStream, port: Port) -> io::Result<Stream> {
        let (from, mut first) = (socket.peer_addr()?, [0]);
        if socket.peek(&mut first).await? == 1 && first != [HANDSHAKE_RECORD] {
            self.log_refusal(from, "it does not use TLS");
            socket.write_all(TLS_REQUIRED).await?;
            linger(socket).await;
            return Err(io::ErrorKind::InvalidData.into());
        }
        let credentials = self.0.current.load_full();
        let acceptor = TlsAcceptor::from(credentials.incoming(port));
        match acceptor.accept(socket).into_fallible().await {
            Ok(stream) => {
                let chain = stream.get_ref().1.peer_certificates();
                let certificate = chain.and_then(|chain| credentials.certificate_of(chain));
                Ok(Stream::encrypted(stream.into(), certificate))
            }
            Err((error, socket)) => {
                if let Some(why) = explain(&error) {
                    self.log_refusal(from, &why);
                }
                linger(socket).await;
                Err(error)
            }
        }
    }

    pub(super) fn log_refusal(&self, from: SocketAddr, why: &str) {
        let (since, count) = &mut *self.0.refusals.lock();
        if since.elapsed() >= Duration::from_secs(1) {
            (*since, *count) = (Instant::now(), 0);
        }
        if *count < REFUSALS_LOGGED_PER_SECOND {
            *count += 1;
            tracing::warn!(%from, why, "refused a connection");
        }
    }
}

/// Closes `socket` gently. With unread input, the system would reset it, and the client could miss the reason.
async fn linger(mut socket: TcpStream) {
    const MAX_BYTES: u64 = 64 << 10;
    let _ = socket.shutdown().await;
    let _ =
        timeout(LINGER, tokio::io::copy(&mut socket.take(MAX_BYTES), &mut tokio::io::sink())).await;
}

#[cfg(test)]
mod tests;
