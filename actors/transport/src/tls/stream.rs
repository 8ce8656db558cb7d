//! One type for connections with and without TLS, so that the servers are compiled only once.
use super::certificate::{Certificate, host_of};
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, CommonState};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Sleep, sleep};
use tokio_rustls::{TlsConnector, TlsStream};

/// A client's first request may exceed the limit on input. Its server has this long to raise the limit.
const ADMISSION_GRACE: Duration = Duration::from_millis(250);

/// The bytes that a connection has carried so far, before encryption.
pub struct Traffic {
    pub read: AtomicU64,
    pub written: AtomicU64,
    /// Reads fail once `read` has reached this.
    read_limit: AtomicU64,
}

impl Default for Traffic {
    fn default() -> Self {
        Self { read: 0.into(), written: 0.into(), read_limit: u64::MAX.into() }
    }
}

impl Traffic {
    /// Ends the connection after about `bytes` more of input. `None` lifts the limit.
    pub fn limit_input(&self, bytes: Option<u64>) {
        let limit = bytes.map_or(u64::MAX, |bytes| self.read.load(Ordering::Relaxed) + bytes);
        self.read_limit.store(limit, Ordering::Relaxed);
    }

    fn is_over_limit(&self) -> bool {
        self.read.load(Ordering::Relaxed) >= self.read_limit.load(Ordering::Relaxed)
    }
}

/// A TCP connection, which may be encrypted.
pub struct Stream {
    io: Io,
    certificate: Option<Arc<Certificate>>,
    pub traffic: Arc<Traffic>,
    /// Runs while the input is over its limit.
    grace: Option<Pin<Box<Sleep>>>,
}

enum Io {
    Plain(TcpStream),
    Encrypted(Box<TlsStream<TcpStream>>),
    /// Only the side that connects sees a tunnel. Its other end is the relay's TCP connection.
    Tunnel(DuplexStream),
    EncryptedTunnel(Box<TlsStream<DuplexStream>>),
}

trait Duplex: AsyncRead + AsyncWrite + Unpin {}
impl<T: AsyncRead + AsyncWrite + Unpin> Duplex for T {}

impl From<TcpStream> for Stream {
    fn from(socket: TcpStream) -> Self {
        Self { io: Io::Plain(socket), certificate: None, traffic: Arc::default(), grace: None }
    }
}

impl Stream {
    pub(super) fn encrypted(
        stream: TlsStream<TcpStream>,
        certificate: Option<Arc<Certificate>>,
    ) -> Self {
        let io = Io::Encrypted(Box::new(stream));
        Self { io, certificate, traffic: Arc::default(), grace: None }
    }

    /// Performs the handshake with the server at `address`, whose certificate must name that host.
    pub async fn connect(
        config: Arc<ClientConfig>,
        socket: TcpStream,
        address: &str,
    ) -> io::Result<Self> {
        let host = host_of(address).ok_or(io::ErrorKind::InvalidInput)?;
        Ok(Self::encrypted(TlsConnector::from(config).connect(host, socket).await?.into(), None))
    }

    /// Wraps a tunnel through a relay. With a `config`, it is like [`Self::connect`].
    pub(crate) async fn tunnel(
        config: Option<Arc<ClientConfig>>,
        tunnel: DuplexStream,
        address: &str,
    ) -> io::Result<Self> {
        let io = match config {
            Some(config) => {
                let host = host_of(address).ok_or(io::ErrorKind::InvalidInput)?;
                let stream = TlsConnector::from(config).connect(host, tunnel).await?;
                Io::EncryptedTunnel(Box::new(stream.into()))
            }
            None => Io::Tunnel(tunnel),
        };
        Ok(Self { io, certificate: None, traffic: Arc::default(), grace: None })
    }

    fn session(&self) -> Option<&CommonState> {
        match &self.io {
            Io::Plain(_) | Io::Tunnel(_) => None,
            Io::Encrypted(stream) => Some(stream.get_ref().1),
            Io::EncryptedTunnel(stream) => Some(stream.get_ref().1),
        }
    }

    /// Records the certificate that `describe` finds in the other end's chain.
    pub(super) fn identified(
        mut self,
        describe: impl FnOnce(&[CertificateDer<'static>]) -> Option<Certificate>,
    ) -> Self {
        let chain = self.session().and_then(CommonState::peer_certificates);
        self.certificate = chain.and_then(describe).map(Arc::new);
        self
    }

    /// Returns the certificate that the other end has presented to this node.
    #[must_use]
    pub fn certificate(&self) -> Option<&Arc<Certificate>> {
        self.certificate.as_ref()
    }

    /// Returns whether the other end has a node's certificate, and its key was not revoked.
    #[must_use]
    pub fn is_from_node(&self) -> bool {
        self.certificate.as_ref().is_some_and(|it| it.is_of_node && !it.is_revoked)
    }

    /// Returns the protocol that the TLS handshake has chosen, if any.
    #[must_use]
    pub fn negotiated_protocol(&self) -> Option<&[u8]> {
        self.session()?.alpn_protocol()
    }

    /// Returns the TCP connection underneath.
    #[must_use]
    pub fn socket(&self) -> &TcpStream {
        match &self.io {
            Io::Plain(socket) => socket,
            Io::Encrypted(stream) => stream.get_ref().0,
            Io::Tunnel(_) | Io::EncryptedTunnel(_) => {
                unreachable!("invariant: a tunnel never leaves the channel that it was opened for")
            }
        }
    }

    fn count_written(&self, bytes: usize) -> usize {
        self.traffic.written.fetch_add(bytes as u64, Ordering::Relaxed);
        bytes
    }

    fn io(self: Pin<&mut Self>) -> Pin<&mut dyn Duplex> {
        let io: &mut dyn Duplex = match &mut self.get_mut().io {
            Io::Plain(socket) => socket,
            Io::Encrypted(stream) => &mut **stream,
            Io::Tunnel(tunnel) => tunnel,
            Io::EncryptedTunnel(stream) => &mut **stream,
        };
        Pin::new(io)
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.traffic.is_over_limit() {
            let grace = self.grace.get_or_insert_with(|| Box::pin(sleep(ADMISSION_GRACE)));
            return grace.as_mut().poll(cx).map(|()| Err(io::ErrorKind::PermissionDenied.into()));
        }
        self.grace = None;
        if self.certificate.as_ref().is_some_and(|it| it.is_withdrawn()) {
            return Poll::Ready(Err(io::ErrorKind::PermissionDenied.into()));
        }
        let room = buf.remaining();
        let result = ready!(self.as_mut().io().poll_read(cx, buf));
        let read = room - buf.remaining();
        self.traffic.read.fetch_add(read as u64, Ordering::Relaxed);
        Poll::Ready(match result {
            // Many clients close without telling TLS. HTTP detects a truncated message by itself.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            result => result,
        })
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.as_mut().io().poll_write(cx, bytes).map_ok(|written| self.count_written(written))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.as_mut()
            .io()
            .poll_write_vectored(cx, slices)
            .map_ok(|written| self.count_written(written))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io().poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io().poll_shutdown(cx)
    }
}
