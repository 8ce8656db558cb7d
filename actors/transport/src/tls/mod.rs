//! TLS for both ports of a node, with certificates that reload while it runs. See `docs/operating/security.md`.
//!
//! | file | subject |
//! |---|---|
//! | `credentials` | checking the files that [`troupe_certs`] has read |
//! | `stream`, `certificate` | a connection with or without TLS, and the certificate at its other end |
//! | [`authority`], [`secrets`] | making keys, certificates and tokens |
//! | `pinned` | trusting an authority by its fingerprint |
//! | `short_chain` | a limit on the work that a stranger can cause |
pub mod authority;
mod certificate;
mod credentials;
mod pinned;
pub mod secrets;
mod short_chain;
mod stream;

pub use certificate::{Certificate, host_of};
pub use pinned::pinned_config;
pub use rustls::ClientConfig;
pub use stream::{Stream, Traffic};
pub use troupe_certs::{TlsError, client_config, explain, is_rejection, owner_in};

use arc_swap::ArcSwap;
use credentials::{NodeCredentials, check_node};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsAcceptor;
use troupe_certs::Files;
use troupe_runtime::env::Clock;
use troupe_runtime::real_env::SystemClock;
use troupe_types::UnixMillis;
use troupe_types::access::Digest;
use troupe_types::pd::access::Authority;

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// How much the node port reads from an unknown client or a removed node: enough to tell it why it is refused.
const MAX_INTRUDER_BYTES: usize = 16 << 10;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Lets requests go first, and still leaves handshakes a quarter of a busy core.
#[cfg(target_os = "linux")]
const HANDSHAKE_NICENESS: i32 = 5;
/// How long a rejected client has to read the reason.
const LINGER: Duration = Duration::from_secs(1);
/// Anyone can provoke a refusal, so they must not fill the log.
const REFUSALS_LOGGED_PER_SECOND: u32 = 10;
/// The first byte of every TLS connection.
const HANDSHAKE_RECORD: u8 = 22;
/// Has the form of the API's errors, so that clients and joining nodes can show it.
const TLS_REQUIRED: &[u8] = b"HTTP/1.1 401 Unauthorized\r\nConnection: close\r\nWWW-Authenticate: Bearer\r\n\
    Content-Type: application/problem+json\r\n\r\n\
    {\"code\":\"UNAUTHENTICATED\",\"retryable\":false,\"outcome\":\"not_applied\",\
    \"detail\":\"this port requires TLS: pass --certs to troupe, --token to a new node, or an https:// address to curl\"}\n";

/// Anyone can ask for a handshake, so they run on threads that serve no requests. Each [`Port`] has
/// its own, so that nodes do not queue behind clients after a restart.
static HANDSHAKES: [LazyLock<Handle>; 2] = [const { LazyLock::new(start_handshake_thread) }; 2];

fn start_handshake_thread() -> Handle {
    let runtime = Builder::new_current_thread().enable_time().build();
    let runtime = runtime.expect("invariant: a runtime without IO needs nothing from the system");
    let (handle, thread) = (runtime.handle().clone(), std::thread::Builder::new());
    let run = move || {
        // On Linux, this applies to the calling thread only.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::nice(HANDSHAKE_NICENESS);
        runtime.block_on(std::future::pending::<()>());
    };
    thread.name("handshakes".to_owned()).spawn(run).expect("cannot start a thread");
    handle
}

/// Which of a node's ports a connection has arrived at.
#[derive(Clone, Copy, Debug)]
pub enum Port {
    /// Requires a certificate.
    Nodes,
    /// Also admits clients without a certificate, which may have a token.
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
    revoked_keys: Mutex<BTreeSet<Digest>>,
    /// The certificates of the open connections.
    accepted: Mutex<Vec<(Weak<Certificate>, Port)>>,
}

impl Tls {
    /// Reads `ca.crt`, `node.crt` and `node.key` in `folder`.
    ///
    /// # Errors
    /// Fails unless others would accept the certificate from a node at `addresses`.
    pub fn load(folder: &Path, addresses: &[&str]) -> Result<Self, TlsError> {
        let addresses: Vec<_> = addresses.iter().map(|it| (*it).to_owned()).collect();
        let current = ArcSwap::from_pointee(check_node(Files::of_node(folder)?, &addresses)?);
        let refusals = Mutex::new((Instant::now(), 0));
        let (folder, revoked_keys, accepted) =
            (folder.to_owned(), Mutex::default(), Mutex::default());
        Ok(Self(Arc::new(Shared { folder, addresses, current, refusals, revoked_keys, accepted })))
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
        self.0.current.store(Arc::new(check_node(files, &self.0.addresses)?));
        Ok(true)
    }

    /// Checks that `chain` could replace this node's certificate.
    pub fn check_replacement(&self, chain: &str) -> Result<(), TlsError> {
        check_node(Files::of_node(&self.0.folder)?.with_chain(chain), &self.0.addresses).map(drop)
    }

    /// Returns whether `offered` is an authority in `ca.crt`, with its key.
    pub(super) fn trusts(&self, offered: &Authority) -> bool {
        let credentials = self.0.current.load();
        let trusted = String::from_utf8_lossy(credentials.files.authorities());
        authority::find(&trusted, &offered.key).as_ref() == Some(offered)
    }

    /// Refuses certificates with these keys from now on, and ends their connections.
    pub fn revoke(&self, keys: &BTreeSet<Digest>) {
        self.0.revoked_keys.lock().clone_from(keys);
        self.withdraw_invalid(SystemClock.unix());
    }

    /// Makes each connection whose certificate is no longer valid fail at its next read.
    fn withdraw_invalid(&self, now: UnixMillis) {
        let revoked = self.0.revoked_keys.lock();
        self.0.accepted.lock().retain(|(certificate, port)| {
            let Some(certificate) = certificate.upgrade() else { return false };
            // A node renews its certificate with the same key, so reconnecting would only lose requests.
            let has_expired = (matches!(port, Port::Clients) || !certificate.is_of_node)
                && certificate.valid_until < now;
            if has_expired || revoked.contains(&certificate.key.digest) {
                certificate.withdraw();
            }
            true
        });
    }

    fn track(&self, mut certificate: Certificate, port: Port) -> Arc<Certificate> {
        certificate.is_revoked = self.0.revoked_keys.lock().contains(&certificate.key.digest);
        let certificate = Arc::new(certificate);
        self.0.accepted.lock().push((Arc::downgrade(&certificate), port));
        certificate
    }

    /// Reloads and checks for expiry every second, until the last clone is dropped. The disk may stall,
    /// so each has a thread of its own.
    pub fn keep_reloading(&self) {
        // By the first handshake, the system may refuse to start a thread.
        for thread in &HANDSHAKES {
            LazyLock::force(thread);
        }
        self.repeat(|tls| tls.withdraw_invalid(SystemClock.unix()));
        let mut last_error = None;
        self.repeat(move |tls| {
            let result = tls.reload();
            match &result {
                Ok(true) => tracing::info!("reloaded the certificates"),
                Err(error) if last_error.as_ref() != Some(error) => {
                    tracing::warn!(%error, "keeping the previous certificates");
                }
                Ok(false) | Err(_) => {}
            }
            last_error = result.err();
        });
    }

    fn repeat(&self, mut task: impl FnMut(&Self) + Send + 'static) {
        let shared = Arc::downgrade(&self.0);
        std::thread::spawn(move || {
            while let Some(tls) = shared.upgrade().map(Self) {
                task(&tls);
                drop(tls);
                std::thread::sleep(RELOAD_INTERVAL);
            }
        });
    }

    /// Returns this node's current certificate.
    #[must_use]
    pub fn certificate(&self) -> Arc<Certificate> {
        self.0.current.load().certificate.clone()
    }

    /// Returns the directory that holds the certificates.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.0.folder
    }

    /// Returns the settings with which this node connects to others.
    #[must_use]
    pub fn client_config(&self) -> ClientConfig {
        ClientConfig::clone(&self.0.current.load().outgoing)
    }

    /// Performs the handshake with the node at `address`, whose certificate must name that host.
    pub(super) async fn connect(&self, socket: TcpStream, address: &str) -> io::Result<Stream> {
        self.secure(|config| Stream::connect(config, socket, address)).await
    }

    /// Runs a client's `handshake` with this node's credentials, and identifies the other end.
    pub(super) async fn secure<F: Future<Output = io::Result<Stream>>>(
        &self,
        handshake: impl FnOnce(Arc<rustls::ClientConfig>) -> F,
    ) -> io::Result<Stream> {
        let credentials = self.0.current.load_full();
        let stream = handshake(credentials.outgoing.clone()).await?;
        Ok(stream.identified(|chain| {
            let mut certificate = credentials.certificate_of(chain)?;
            certificate.is_revoked = self.0.revoked_keys.lock().contains(&certificate.key.digest);
            Some(certificate)
        }))
    }

    /// Performs the server's side of the handshake.
    ///
    /// # Errors
    /// Fails if the client is too slow, does not use TLS, or has an invalid certificate.
    pub async fn accept(&self, socket: TcpStream, port: Port) -> io::Result<Stream> {
        // Unlike a bare task, this is cancelled with its caller.
        let (tls, mut task) = (self.clone(), JoinSet::new());
        task.spawn_on(async move { tls.handshake(socket, port).await }, &HANDSHAKES[port as usize]);
        timeout(HANDSHAKE_TIMEOUT, task.join_next()).await?.expect("invariant: there is a task")?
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
                let certificate = certificate.map(|it| self.track(it, port));
                let stream = Stream::encrypted(stream.into(), certificate);
                if matches!(port, Port::Nodes) && !stream.is_from_node() {
                    stream.traffic.limit_input(Some(MAX_INTRUDER_BYTES as u64));
                }
                Ok(stream)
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

    /// Logs why a connection is refused, unless many others just were.
    pub fn log_refusal(&self, from: SocketAddr, why: &str) {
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

/// Closes `socket` gently. With unread input, the system would reset it, and the client could miss the last response.
pub async fn linger(mut socket: TcpStream) {
    const MAX_BYTES: u64 = 64 << 10;
    let _ = socket.shutdown().await;
    let _ =
        timeout(LINGER, tokio::io::copy(&mut socket.take(MAX_BYTES), &mut tokio::io::sink())).await;
}

#[cfg(test)]
mod tests;
