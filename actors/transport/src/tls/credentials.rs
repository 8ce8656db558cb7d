//! Checks a node's certificate, and turns its files into rustls configurations.
use super::Port;
use super::certificate::Certificate;
use super::short_chain::ShortChain;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::sync::Arc;
use troupe_certs::{CRYPTO, Files, TlsError, defect, outgoing};

/// Applies the checks that other nodes will, so that a mistake is reported where it was made.
pub(super) fn check_node(files: Files, addresses: &[String]) -> Result<NodeCredentials, TlsError> {
    let (roots, key) = (files.roots()?, files.certified_key()?);
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), CRYPTO.clone());
    let [required, optional] = [verifier.clone(), verifier.allow_unauthenticated()]
        .map(|it| Arc::new(ShortChain(it.build().expect("invariant: there is an authority"))));

    let (own, issuers) = key.cert.split_first().expect("invariant: there is a certificate");
    let as_client = required.verify_client_cert(own, issuers, UnixTime::now());
    let as_both = as_client.and_then(|_| verify_as_server(own, issuers, &roots));
    as_both.map_err(|error| files.error(defect(&error)))?;
    let certificate =
        Arc::new(Certificate::parse(own).ok_or_else(|| files.error("cannot be parsed"))?);
    if !certificate.is_of_node {
        let problem = "needs serverAuth in extendedKeyUsage, and a host in subjectAltName";
        return Err(files.error(problem));
    }
    if let Some(address) = addresses.iter().find(|address| !certificate.names(address)) {
        let problem = format!(
            "does not name the host of {address}; pass --http and --grpc with one that it names ({}), or \
             issue another certificate",
            certificate.key.hosts.join(", ")
        );
        return Err(files.error(problem));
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
        files,
        certificate,
        roots,
    })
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
