//! Limits the length of a client's chain of certificates. Searching a crafted chain for a path to an
//! authority can take the thread many seconds, and needs no valid signature.
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use std::sync::Arc;

pub(super) const MAX_INTERMEDIATES: usize = 4;
const MAX_INTERMEDIATE_BYTES: usize = 4 << 10;

/// Passes everything but a long chain to the verifier inside.
#[derive(Debug)]
pub(super) struct ShortChain(pub(super) Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for ShortChain {
    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let is_large = |it: &CertificateDer<'_>| it.len() > MAX_INTERMEDIATE_BYTES;
        if intermediates.len() > MAX_INTERMEDIATES || intermediates.iter().any(is_large) {
            return Err(Error::General(format!(
                "a chain may have at most {MAX_INTERMEDIATES} intermediates of {MAX_INTERMEDIATE_BYTES} bytes each"
            )));
        }
        self.0.verify_client_cert(own, intermediates, now)
    }

    fn client_auth_mandatory(&self) -> bool {
        self.0.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
