//! Lets a joining node verify a server when it knows only the fingerprint of the cluster's authority.
use super::secrets::digest;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use std::sync::Arc;
use troupe_certs::CRYPTO;
use troupe_types::access::Digest;

/// Returns settings for a client that trusts only the authority with this `fingerprint`.
#[must_use]
pub fn pinned_config(fingerprint: Digest) -> ClientConfig {
    ClientConfig::builder_with_provider(CRYPTO.clone())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("invariant: ring supports every version")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Pinned(fingerprint)))
        .with_no_client_auth()
}

#[derive(Debug)]
struct Pinned(Digest);

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // Anyone can send the authority's certificate along, so finding it proves nothing yet.
        let authority = issuers.iter().find(|it| digest(it) == self.0);
        let mut roots = RootCertStore::empty();
        roots.add(authority.ok_or(CertificateError::ApplicationVerificationFailure)?.clone())?;
        let (own, algorithms) =
            (ParsedCertificate::try_from(own)?, CRYPTO.signature_verification_algorithms);
        verify_server_cert_signed_by_trust_anchor(&own, &roots, &[], now, algorithms.all)?;
        verify_server_name(&own, host)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(
            message,
            certificate,
            signature,
            &CRYPTO.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(
            message,
            certificate,
            signature,
            &CRYPTO.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        CRYPTO.signature_verification_algorithms.supported_schemes()
    }
}
