//! Reads a directory of PEM files, and turns it into rustls configurations.
use super::Port;
use super::certificate::Certificate;
use super::errors::{TlsError, defect};
use super::short_chain::ShortChain;
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

#[expect(deprecated, reason = "ring lacks post-quantum key exchange; see ADR 18")]
pub(super) static CRYPTO: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    use rustls::crypto::ring::{default_provider, kx_group};
    // Without P-384, which is slow enough to help a flood of handshakes.
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1];
    Arc::new(CryptoProvider { kx_groups, ..default_provider() })
});

/// Reads `ca.crt` in `folder`, and the client's certificate and key if there are any, or else a node's.
///
/// # Errors
/// Fails if a file is missing or malformed, or the key is not the certificate's.
pub fn client_config(folder: &Path) -> Result<ClientConfig, TlsError> {
    let Some(owner) = owner_in(folder) else {
        return Ok(outgoing(File::read(folder.join("ca.crt"))?.roots()?, None));
    };
    let files = Files::read(folder, owner)?;
    Ok(outgoing(files.authorities.roots()?, Some(files.certified_key()?)))
}

/// Returns the name of the certificate and key in `folder` that a client uses.
#[must_use]
pub fn owner_in(folder: &Path) -> Option<&'static str> {
    ["client", "node"].into_iter().find(|owner| folder.join(format!("{owner}.crt")).exists())
}

#[derive(PartialEq, Eq)]
struct File {
    path: PathBuf,
    content: Vec<u8>,
}

impl File {
    fn read(path: PathBuf) -> Result<Self, TlsError> {
        match std::fs::read(&path) {
            Ok(content) => Ok(Self { path, content }),
            Err(error) => Err(TlsError { path, problem: format!("cannot be read: {error}") }),
        }
    }

    fn error(&self, problem: impl Into<String>) -> TlsError {
        TlsError { path: self.path.clone(), problem: problem.into() }
    }

    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&self.content).collect();
        let all = all.ok().filter(|all| !all.is_empty());
        all.ok_or_else(|| self.error("is not a certificate in PEM format"))
    }

    fn roots(&self) -> Result<Arc<RootCertStore>, TlsError> {
        let mut roots = RootCertStore::empty();
        for certificate in self.certificates()? {
            roots.add(certificate).map_err(|error| self.error(defect(&error)))?;
        }
        Ok(Arc::new(roots))
    }
}

/// The trusted authorities, and one certificate with its key.
#[derive(PartialEq, Eq)]
pub(super) struct Files {
    authorities: File,
    chain: File,
    key: File,
}

impl Files {
    pub(super) fn of_node(folder: &Path) -> Result<Self, TlsError> {
        Self::read(folder, "node")
    }

    fn read(folder: &Path, owner: &str) -> Result<Self, TlsError> {
        Ok(Self {
            authorities: File::read(folder.join("ca.crt"))?,
            chain: File::read(folder.join(format!("{owner}.crt")))?,
            key: File::read(folder.join(format!("{owner}.key")))?,
        })
    }

    pub(super) fn authorities(&self) -> &[u8] {
        &self.authorities.content
    }

    /// Returns these files with another certificate for the same key.
    pub(super) fn with_chain(self, chain: &str) -> Self {
        Self { chain: File { content: chain.into(), ..self.chain }, ..self }
    }

    fn certified_key(&self) -> Result<Arc<CertifiedKey>, TlsError> {
        // The parser's own message may quote the key.
        let key = PrivateKeyDer::from_pem_slice(&self.key.content);
        let key = key.map_err(|_| self.key.error("is not an unencrypted key in PEM format"))?;
        match CertifiedKey::from_der(self.chain.certificates()?, key, &CRYPTO) {
            Ok(key) => Ok(Arc::new(key)),
            Err(rustls::Error::InconsistentKeys(_)) => {
                Err(self.key.error(format!("is not the key of {}", self.chain.path.display())))
            }
            Err(error @ rustls::Error::InvalidCertificate(_)) => {
                Err(self.chain.error(defect(&error)))
            }
            Err(error) => Err(self.key.error(format!("cannot be used: {error}"))),
        }
    }

    /// Applies the checks that other nodes will, so that a mistake is reported where it was made.
    pub(super) fn check_node(self, addresses: &[String]) -> Result<NodeCredentials, TlsError> {
        let (roots, key) = (self.authorities.roots()?, self.certified_key()?);
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), CRYPTO.clone());
        let [required, optional] = [verifier.clone(), verifier.allow_unauthenticated()]
            .map(|it| Arc::new(ShortChain(it.build().expect("invariant: there is an authority"))));

        let (own, issuers) = key.cert.split_first().expect("invariant: there is a certificate");
        let as_client = required.verify_client_cert(own, issuers, UnixTime::now());
        let as_both = as_client.and_then(|_| verify_as_server(own, issuers, &roots));
        as_both.map_err(|error| self.chain.error(defect(&error)))?;
        let certificate =
            Arc::new(Certificate::parse(own).ok_or_else(|| self.chain.error("cannot be parsed"))?);
        if !certificate.is_of_node {
            let problem = "needs serverAuth in extendedKeyUsage, and a host in subjectAltName";
            return Err(self.chain.error(problem));
        }
        if let Some(address) = addresses.iter().find(|address| !certificate.names(address)) {
            let problem = format!(
                "does not name the host of {address}; pass --http and --grpc with one that it names ({}), or \
                 issue another certificate",
                certificate.key.hosts.join(", ")
            );
            return Err(self.chain.error(problem));
        }
        let mut from_nodes = incoming(required, key.clone());
        // gRPC libraries insist on this.
        from_nodes.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let mut from_clients = incoming(optional, key.clone());
        // A client that offers both gets HTTP/1.1, because users with limits may not use HTTP/2.
        from_clients.alpn_protocols = ["http/1.1", "h2", "http/1.0"].map(Vec::from).into();
        Ok(NodeCredentials {
            from_nodes: from_nodes.into(),
            from_clients: from_clients.into(),
            outgoing: Arc::new(outgoing(roots.clone(), Some(key))),
            files: self,
            certificate,
            roots,
        })
    }
}

/// One version of a node's files, ready for use.
pub(super) struct NodeCredentials {
    pub(super) files: Files,
    pub(super) certificate: Arc<Certificate>,
    pub(super) outgoing: Arc<ClientConfig>,
    roots: Arc<RootCertStore>,
    from_nodes: Arc<ServerConfig>,
    from_clients: Arc<ServerConfig>,
}

impl NodeCredentials {
    pub(super) fn incoming(&self, port: Port) -> Arc<ServerConfig> {
        match port {
            Port::Nodes => self.from_nodes.clone(),
            Port::Clients => self.from_clients.clone(),
        }
    }

    /// Describes the `chain` that a handshake has accepted.
    pub(super) fn certificate_of(&self, chain: &[CertificateDer<'_>]) -> Option<Certificate> {
        let (own, issuers) = chain.split_first()?;
        let mut certificate = Certificate::parse(own)?;
        certificate.is_of_node &= verify_as_server(own, issuers, &self.roots).is_ok();
        Some(certificate)
    }
}

fn verify_as_server(
    own: &CertificateDer<'_>,
    issuers: &[CertificateDer<'_>],
    roots: &RootCertStore,
) -> Result<(), rustls::Error> {
    let (own, algorithms) =
        (ParsedCertificate::try_from(own)?, CRYPTO.signature_verification_algorithms);
    verify_server_cert_signed_by_trust_anchor(&own, roots, issuers, UnixTime::now(), algorithms.all)
}

/// Accepts TLS 1.2 for older clients. Nodes offer 1.3, whose handshake detects a downgrade.
fn incoming(verifier: Arc<dyn ClientCertVerifier>, key: Arc<CertifiedKey>) -> ServerConfig {
    let mut config = ServerConfig::builder_with_provider(CRYPTO.clone())
        .with_protocol_versions(rustls::ALL_VERSIONS)
        .expect("invariant: ring supports every version")
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
    // A resumed session would skip the check for expiry.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config
}

fn outgoing(roots: Arc<RootCertStore>, key: Option<Arc<CertifiedKey>>) -> ClientConfig {
    let builder = ClientConfig::builder_with_provider(CRYPTO.clone())
        .with_safe_default_protocol_versions()
        .expect("invariant: ring supports every version")
        .with_root_certificates(roots);
    let mut config = match key {
        Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    config
}
