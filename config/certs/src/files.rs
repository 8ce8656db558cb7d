//! Reads a directory of PEM files.
use crate::errors::{TlsError, defect};
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

/// The algorithms that nodes and clients use.
#[expect(deprecated, reason = "ring lacks post-quantum key exchange; see ADR 18")]
pub static CRYPTO: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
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

/// Returns settings that trust no server. reqwest needs some even for plain HTTP, and by itself would
/// demand the system's authorities and a process-wide choice of algorithms.
#[must_use]
pub fn without_roots() -> ClientConfig {
    outgoing(Arc::new(RootCertStore::empty()), None)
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
pub struct Files {
    authorities: File,
    chain: File,
    key: File,
}

impl Files {
    /// Reads `ca.crt`, `node.crt` and `node.key`.
    pub fn of_node(folder: &Path) -> Result<Self, TlsError> {
        Self::read(folder, "node")
    }

    fn read(folder: &Path, owner: &str) -> Result<Self, TlsError> {
        Ok(Self {
            authorities: File::read(folder.join("ca.crt"))?,
            chain: File::read(folder.join(format!("{owner}.crt")))?,
            key: File::read(folder.join(format!("{owner}.key")))?,
        })
    }

    /// Returns the text of `ca.crt`.
    #[must_use]
    pub fn authorities(&self) -> &[u8] {
        &self.authorities.content
    }

    /// Returns these files with another certificate for the same key.
    #[must_use]
    pub fn with_chain(self, chain: &str) -> Self {
        Self { chain: File { content: chain.into(), ..self.chain }, ..self }
    }

    /// Parses the trusted authorities.
    pub fn roots(&self) -> Result<Arc<RootCertStore>, TlsError> {
        self.authorities.roots()
    }

    /// Returns an error about the certificate. `problem` continues a sentence that begins with the file's name.
    pub fn error(&self, problem: impl Into<String>) -> TlsError {
        self.chain.error(problem)
    }

    /// Parses the certificate and its key, and checks that they belong together.
    pub fn certified_key(&self) -> Result<Arc<CertifiedKey>, TlsError> {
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
}

/// Returns the settings for connecting to a node, with `key` as the own certificate.
#[must_use]
pub fn outgoing(roots: Arc<RootCertStore>, key: Option<Arc<CertifiedKey>>) -> ClientConfig {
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
