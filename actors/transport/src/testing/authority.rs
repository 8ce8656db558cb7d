//! A certificate authority for tests.
use crate::tls::Tls;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose as Usage, IsCa, Issuer,
    KeyPair,
};
use std::path::Path;

/// Writes directories of certificates.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// Its own certificate.
    pub pem: String,
}

/// What a certificate is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    Node,
    ExpiredNode,
    Client,
    /// Has no extendedKeyUsage, which is openssl's default.
    Unspecified,
    /// Is marked as an authority, which is the default of `openssl req -x509`.
    Authority,
}

impl Authority {
    /// Creates an authority with a new key.
    #[must_use]
    pub fn new(name: &str) -> Self {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).unwrap().pem();
        Self { issuer: Issuer::new(params, key), pem }
    }

    /// Writes `ca.crt`, and a certificate for `hosts` under the names of both a node and a client.
    pub fn issue(&self, folder: &Path, holder: Holder, hosts: &[&str]) {
        let hosts: Vec<_> = hosts.iter().map(|host| (*host).to_owned()).collect();
        let (mut params, key) =
            (CertificateParams::new(hosts).unwrap(), KeyPair::generate().unwrap());
        params.extended_key_usages = match holder {
            Holder::Node | Holder::ExpiredNode => vec![Usage::ClientAuth, Usage::ServerAuth],
            Holder::Client => vec![Usage::ClientAuth],
            Holder::Unspecified | Holder::Authority => Vec::new(),
        };
        if holder == Holder::ExpiredNode {
            params.not_after = rcgen::date_time_ymd(2020, 1, 1);
        }
        if holder == Holder::Authority {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }
        let certificate = params.signed_by(&key, &self.issuer).unwrap().pem();
        std::fs::write(folder.join("ca.crt"), &self.pem).unwrap();
        for owner in ["node", "client"] {
            std::fs::write(folder.join(format!("{owner}.crt")), &certificate).unwrap();
            std::fs::write(folder.join(format!("{owner}.key")), key.serialize_pem()).unwrap();
        }
    }

    /// Issues a node's certificate into `folder`, and loads it.
    #[must_use]
    pub fn node(&self, folder: &Path, hosts: &[&str]) -> Tls {
        self.issue(folder, Holder::Node, hosts);
        Tls::load(folder, &[]).unwrap()
    }
}
