//! Creates a certificate authority, and signs certificates with it.
use super::Certificate;
use super::secrets::{digest, random};
use bytes::Bytes;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose as Usage, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PublicKeyData, SubjectPublicKeyInfo,
};
use std::path::Path;
use std::time::Duration;
use troupe_certs::TlsError;
use troupe_types::pd::access::{Authority, NodeKey};
use troupe_types::{UnixMillis, to_millis};

/// Ends a message about an authority's expiry.
pub const SEE_MANUAL: &str = "See docs/operating/security.md#replacing-the-authority";

const NAME_PREFIX: &str = "Troupe authority ";
const LIFETIME: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
/// Certificates are valid from this long before they are signed, because clocks differ.
const BACKDATING: Duration = Duration::from_secs(3600);

/// Whom a certificate is for.
#[derive(Clone, Copy, Debug)]
pub enum Holder<'a> {
    /// A node with these hosts.
    Node(&'a [String]),
    /// The user with this name.
    User(&'a str),
}

/// Returns a new P-256 key in PEM format.
#[must_use]
pub fn new_key() -> String {
    generate().serialize_pem()
}

/// rcgen's default is P-384, which makes every handshake several times slower.
fn generate() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
        .expect("invariant: the system has a random generator")
}

/// Returns the public part of a key in PEM format, or `None` if the key cannot be read.
#[must_use]
pub fn public_key(private_key: &str) -> Option<Bytes> {
    Some(KeyPair::from_pem(private_key).ok()?.subject_public_key_info().into())
}

/// Checks that a certificate can be issued for `public_key` and the hosts of `addresses`.
#[must_use]
pub fn node_key(public_key: Bytes, addresses: &[&str]) -> Option<NodeKey> {
    let parsed = SubjectPublicKeyInfo::from_der(&public_key).ok()?;
    // Another encoding of the same key would have another hash.
    let public_key = Bytes::from(parsed.subject_public_key_info());
    let host = |address: &&str| Some(super::host_of(address)?.to_str().into_owned());
    let mut hosts: Vec<String> = addresses.iter().map(host).collect::<Option<_>>()?;
    hosts.dedup();
    Some(NodeKey { digest: digest(&public_key), public_key, hosts })
}

/// Creates an authority that is valid for ten years.
#[must_use]
pub fn create(now: UnixMillis) -> Authority {
    let key = generate();
    let name = format!("{NAME_PREFIX}{}", digest(key.public_key_raw()).id());
    let mut params = params(CertificateParams::default(), &name, (now, LIFETIME));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let certificate = params.self_signed(&key).expect("invariant: the parameters are valid").pem();
    matching(&certificate, &key.serialize_pem()).expect("invariant: it has that key")
}

/// Returns whether `authority` comes from [`create`]. PD must not store any other's key, which may also sign for other systems.
#[must_use]
pub fn is_from_init(authority: &Authority) -> bool {
    let certificate = Certificate::from_pem(authority.certificate.as_bytes());
    certificate.is_some_and(|it| it.name.starts_with(NAME_PREFIX))
}

/// Reads `ca.key` in `folder`, and its certificate from `ca.crt`.
pub fn read(folder: &Path) -> Result<Authority, TlsError> {
    let [certificates, key] = ["ca.crt", "ca.key"].map(|name| {
        let path = folder.join(name);
        std::fs::read_to_string(&path)
            .map_err(|error| TlsError { path, problem: format!("cannot be read: {error}") })
    });
    find(&certificates?, &key?).ok_or_else(|| TlsError {
        path: folder.join("ca.key"),
        problem: "is not the unencrypted PKCS #8 key of a certificate in ca.crt".to_owned(),
    })
}

/// Splits a PEM file into its certificates.
pub fn each_certificate(pem: &str) -> impl Iterator<Item = &str> {
    pem.split_inclusive("-----END CERTIFICATE-----")
}

/// Returns the authority among `certificates` that has `key`. If it has been renewed, returns the latest.
#[must_use]
pub fn find(certificates: &str, key: &str) -> Option<Authority> {
    each_certificate(certificates).filter_map(|it| matching(it, key)).max_by_key(valid_until)
}

fn valid_until(authority: &Authority) -> Option<UnixMillis> {
    Certificate::from_pem(authority.certificate.as_bytes()).map(|it| it.valid_until)
}

/// Returns how long `authority` remains valid, or why it cannot sign at `now`.
pub fn time_left(authority: &Authority, now: UnixMillis) -> Result<Duration, String> {
    let end = valid_until(authority).map_or(u64::MAX, UnixMillis::get);
    let problem = match now.get() {
        now if now < authority.valid_from.get() => "is not valid yet",
        now if now >= end => "has expired",
        now => return Ok(Duration::from_millis(end - now)),
    };
    Err(format!(
        "the certificate authority {problem}; check the clock, or replace the authority. {SEE_MANUAL}"
    ))
}

fn matching(certificate: &str, key: &str) -> Option<Authority> {
    let parsed = Certificate::from_pem(certificate.as_bytes())?;
    (parsed.key.public_key == public_key(key)?).then(|| Authority {
        certificate: format!("{}\n", certificate.trim()),
        key: key.to_owned(),
        fingerprint: parsed.fingerprint(),
        valid_from: parsed.valid_from,
    })
}

/// Returns a new certificate in PEM format. The authority's own follows it, so that a joining node
/// can find it by its fingerprint. It expires with the authority at the latest: most clients
/// reject it from then on, and the alert on its expiry must come before that.
pub fn sign(
    authority: &Authority,
    holder: Holder<'_>,
    public_key: &[u8],
    (now, lifetime): (UnixMillis, Duration),
) -> Result<String, String> {
    let left = time_left(authority, now)?;
    if left < lifetime {
        tracing::warn!(
            "shortening a certificate, because its authority expires soon. {SEE_MANUAL}"
        );
    }
    let validity = (now, lifetime.min(left));
    let sign = || {
        let issuer =
            Issuer::from_ca_cert_pem(&authority.certificate, KeyPair::from_pem(&authority.key)?)?;
        let (name, hosts, usages) = match holder {
            Holder::Node(hosts) => {
                ("Troupe node", hosts, vec![Usage::ServerAuth, Usage::ClientAuth])
            }
            Holder::User(name) => (name, &[][..], vec![Usage::ClientAuth]),
        };
        let mut params = params(CertificateParams::new(hosts)?, name, validity);
        (params.is_ca, params.extended_key_usages) = (IsCa::ExplicitNoCa, usages);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        params.signed_by(&SubjectPublicKeyInfo::from_der(public_key)?, &issuer)
    };
    let signed = sign().map_err(|error| format!("cannot sign the certificate: {error}"))?;
    Ok(signed.pem() + &authority.certificate)
}

fn params(
    mut params: CertificateParams,
    name: &str,
    (now, lifetime): (UnixMillis, Duration),
) -> CertificateParams {
    let now = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_millis(now.get());
    (params.not_before, params.not_after) = (now - BACKDATING, now + lifetime);
    params.distinguished_name.push(DnType::CommonName, name);
    // By default it depends on the key alone, and browsers reject two certificates with one number.
    params.serial_number = Some(random::<16>().to_vec().into());
    params
}

/// Returns when a third of the lifetime of `certificate` has passed.
#[must_use]
pub fn renewal_time(certificate: &Certificate) -> UnixMillis {
    let end = certificate.valid_until.get();
    let signed = (certificate.valid_from.get() + to_millis(BACKDATING)).min(end);
    UnixMillis(signed + (end - signed) / 3)
}
