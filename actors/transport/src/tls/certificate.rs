//! What a verified certificate says about its holder.
use super::secrets::digest;
use bytes::Bytes;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use troupe_types::UnixMillis;
use troupe_types::pd::access::NodeKey;
use x509_parser::prelude::{ASN1Time, FromDer, GeneralName, X509Certificate};

/// A certificate, as one connection has presented it.
#[derive(Debug)]
pub struct Certificate {
    der: CertificateDer<'static>,
    /// The common name. A client's certificate belongs to the user of that name.
    pub name: String,
    pub key: NodeKey,
    pub valid_from: UnixMillis,
    pub valid_until: UnixMillis,
    /// Whether it names a host and is explicitly meant for a server. Any other belongs to a user.
    pub is_of_node: bool,
    /// Whether its key was revoked before the connection opened.
    pub is_revoked: bool,
    is_withdrawn: AtomicBool,
}

impl Certificate {
    pub(super) fn parse(der: &CertificateDer<'_>) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let name = parsed.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
        let names = parsed.subject_alternative_name().ok()?;
        let hosts: Vec<_> =
            names.iter().flat_map(|it| &it.value.general_names).filter_map(host).collect();
        // A verifier takes a missing extension to allow every use, but it is usually an oversight.
        let is_for_server =
            parsed.extended_key_usage().ok()?.is_some_and(|it| it.value.server_auth);
        let is_of_node = is_for_server && !hosts.is_empty();
        let public_key = Bytes::copy_from_slice(parsed.public_key().raw);
        let millis =
            |time: ASN1Time| UnixMillis(u64::try_from(time.timestamp()).unwrap_or(0) * 1000);
        Some(Self {
            der: der.clone().into_owned(),
            name: name.unwrap_or_default().to_owned(),
            key: NodeKey { digest: digest(&public_key), public_key, hosts },
            valid_from: millis(parsed.validity().not_before),
            valid_until: millis(parsed.validity().not_after),
            is_of_node,
            is_revoked: false,
            is_withdrawn: AtomicBool::new(false),
        })
    }

    /// Reads the first certificate in `pem`, without verifying it.
    #[must_use]
    pub fn from_pem(pem: &[u8]) -> Option<Self> {
        Self::parse(&CertificateDer::from_pem_slice(pem).ok()?)
    }

    /// Returns the hash of the whole certificate.
    #[must_use]
    pub fn fingerprint(&self) -> troupe_types::access::Digest {
        digest(&self.der)
    }

    /// Returns whether it names the host of `address`, which is `host:port`.
    #[must_use]
    pub fn names(&self, address: &str) -> bool {
        let both = ParsedCertificate::try_from(&self.der).ok().zip(host_of(address));
        both.is_some_and(|(parsed, host)| {
            rustls::client::verify_server_name(&parsed, &host).is_ok()
        })
    }

    /// Returns whether it has expired or been revoked since the connection opened.
    #[must_use]
    pub fn is_withdrawn(&self) -> bool {
        self.is_withdrawn.load(Ordering::Relaxed)
    }

    pub(super) fn withdraw(&self) {
        self.is_withdrawn.store(true, Ordering::Relaxed);
    }
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
                .ok()
                .map(|ip| ip.to_string())
        }
        _ => None,
    }
}

/// Returns the host of `address`, which is `host:port`, if a certificate could name it.
#[must_use]
pub fn host_of(address: &str) -> Option<ServerName<'static>> {
    let (host, _) = address.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    host.to_owned().try_into().ok()
}
