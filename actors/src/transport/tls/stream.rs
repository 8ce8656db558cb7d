//! One type for connections with and without TLS, so that the servers are compiled only once.
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

/// A certificate from a trusted authority. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Certificate {
    der: Arc<CertificateDer<'static>>,
    is_of_node: bool,
}

impl Certificate {
    pub(super) fn new(der: &CertificateDer<'_>, is_of_node: bool) -> Self {
        Self { der: Arc::new(der.clone().into_owned()), is_of_node }
    }

    /// Returns whether it is also valid for a server, which a client's certificate is not.
    #[must_use]
    pub fn is_of_node(&self) -> bool {
        self.is_of_node
    }

    /// Returns whether it names the host of `address`, which is `host:port`.
    #[must_use]
    pub fn names(&self, address: &str) -> bool {
        let both = ParsedCertificate::try_from(&*self.der).ok().zip(host_of(address));
        both.is_some_and(|(parsed, host)| {
            rustls::client::verify_server_name(&parsed, &host).is_ok()
        })
    }
}

pub(super) fn host_of(address: &str) -> Option<ServerName<'static>> {
    let (host, _) = address.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    host.to_owned().try_into().ok()
}

/// A TCP connection, which may be encrypted.
pub struct Stream {
    io: Io,
    certificate: Option<Certificate>,
}

enum Io {
    Plain(TcpStream),
    Encrypted(Box<TlsStream<TcpStream>>),
}

trait Duplex: AsyncRead + AsyncWrite + Unpin {}
impl<T: AsyncRead + AsyncWrite + Unpin> Duplex for T {}

impl From<TcpStream> for Stream {
    fn from(socket: TcpStream) -> Self {
        Self { io: Io::Plain(socket), certificate: None }
    }
}

impl Stream {
    pub(super) fn encrypted(
        stream: TlsStream<TcpStream>,
        certificate: Option<Certificate>,
    ) -> Self {
        Self { io: Io::Encrypted(Box::new(stream)), certificate }
    }

    /// Returns the certificate that the client of an incoming connection has presented.
    #[must_use]
    pub fn certificate(&self) -> Option<&Certificate> {
        self.certificate.as_ref()
    }

    /// Returns the TCP connection underneath.
    #[must_use]
    pub fn socket(&self) -> &TcpStream {
        match &self.io {
            Io::Plain(socket) => socket,
            Io::Encrypted(stream) => stream.get_ref().0,
        }
    }

    fn io(self: Pin<&mut Self>) -> Pin<&mut dyn Duplex> {
        let io: &mut dyn Duplex = match &mut self.get_mut().io {
            Io::Plain(socket) => socket,
            Io::Encrypted(stream) => &mut **stream,
        };
        Pin::new(io)
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Poll::Ready(match ready!(self.io().poll_read(cx, buf)) {
            // Many clients close without telling TLS. HTTP detects a truncated message by itself.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            result => result,
        })
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.io().poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.io().poll_write_vectored(cx, slices)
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
