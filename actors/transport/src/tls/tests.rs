//! Tests of loading certificates, and of the handshake.
use super::*;
use crate::testing::{Authority, Holder};
use std::fs;
use tempfile::{TempDir, tempdir};
use tokio::net::TcpListener;
use tokio_rustls::TlsConnector;
use troupe_types::pd::access::Authority as OwnAuthority;

const HOST: &str = "127.0.0.1";

fn issued(authority: &Authority, holder: Holder, hosts: &[&str]) -> TempDir {
    let folder = tempdir().unwrap();
    authority.issue(folder.path(), holder, hosts);
    folder
}

fn load_error(folder: &TempDir) -> String {
    let error = Tls::load(folder.path(), &["127.0.0.1:1"]).err().expect("loading fails");
    error.to_string().replace(&format!("{}/", folder.path().display()), "")
}

/// Connects to `server` with the client's files in `folder`. Returns the errors of both sides.
async fn connect(server: &Tls, folder: &TempDir) -> Result<Arc<Certificate>, [String; 2]> {
    let listener = TcpListener::bind((HOST, 0)).await.unwrap();
    let client = async {
        let socket = TcpStream::connect(listener.local_addr()?).await?;
        let connector = TlsConnector::from(Arc::new(client_config(folder.path()).unwrap()));
        connector.connect(HOST.try_into().unwrap(), socket).await?.read_u8().await
    };
    let server = async {
        let mut stream = server.accept(listener.accept().await?.0, Port::Nodes).await?;
        stream.write_u8(1).await?;
        stream.flush().await?;
        io::Result::Ok(stream.certificate().cloned())
    };
    match tokio::join!(server, client) {
        (Ok(certificate), Ok(_)) => Ok(certificate.unwrap()),
        (server, client) => {
            let errors = [server.unwrap_err(), client.unwrap_err()];
            Err(errors.map(|error| explain(&error).unwrap()))
        }
    }
}

#[test]
fn a_node_rejects_its_own_certificate_if_others_would() {
    let ours = Authority::new("ours");
    let error = |holder, host| load_error(&issued(&ours, holder, &[host]));
    assert_eq!(error(Holder::ExpiredNode, HOST), "node.crt has expired");
    assert!(error(Holder::Client, HOST).starts_with("node.crt is not meant for this use"));
    assert!(error(Holder::Unspecified, HOST).starts_with("node.crt needs serverAuth"));
    assert!(error(Holder::Authority, HOST).ends_with("CA:FALSE"));
    assert!(error(Holder::Node, "10.0.0.9").contains("does not name the host of 127.0.0.1:1"));

    let foreign = issued(&Authority::new("other"), Holder::Node, &[HOST]);
    let with = |name: &str, content: &[u8]| {
        let folder = issued(&ours, Holder::Node, &[HOST]);
        fs::write(folder.path().join(name), content).unwrap();
        load_error(&folder)
    };
    let foreign = |name| fs::read(foreign.path().join(name)).unwrap();
    assert_eq!(
        with("ca.crt", &foreign("ca.crt")),
        "node.crt was not signed by an authority in ca.crt"
    );
    assert_eq!(with("node.key", &foreign("node.key")), "node.key is not the key of node.crt");
    assert_eq!(with("ca.crt", b""), "ca.crt is not a certificate in PEM format");
    assert_eq!(with("node.key", b"secret"), "node.key is not an unencrypted key in PEM format");
    assert!(load_error(&tempdir().unwrap()).starts_with("ca.crt cannot be read"));
}

/// Regression: a user's certificate without extensions had full access.
#[tokio::test]
async fn only_an_explicit_server_certificate_is_a_nodes() {
    let ours = Authority::new("ours");
    let server = ours.node(tempdir().unwrap().path(), &[HOST]);
    for (holder, hosts, is_of_node) in [
        (Holder::Node, &[HOST][..], true),
        (Holder::Node, &[], false),
        (Holder::Unspecified, &[HOST], false),
    ] {
        let certificate = connect(&server, &issued(&ours, holder, hosts)).await.unwrap();
        assert_eq!(certificate.is_of_node, is_of_node, "{holder:?} {hosts:?}");
    }
}

/// Regression: a deleted user could stall Raft by sending endless HTTP/2 frames.
#[tokio::test]
async fn the_node_port_reads_little_from_anyone_but_a_node() {
    let ours = Authority::new("ours");
    let server = ours.node(tempdir().unwrap().path(), &[HOST]);
    for (holder, is_read) in [(Holder::Node, true), (Holder::Client, false)] {
        let client = client_config(issued(&ours, holder, &[HOST]).path()).unwrap();
        let (here, there) = ends_at(Port::Nodes, &server, client).await;
        let (mut here, mut there) = (here.unwrap(), there.unwrap());
        let mut bytes = vec![0; MAX_INTRUDER_BYTES + 1];
        there.write_all(&bytes).await.unwrap();
        there.flush().await.unwrap();
        here.read_exact(&mut bytes[..MAX_INTRUDER_BYTES]).await.unwrap();
        assert_eq!(here.read_u8().await.is_ok(), is_read, "{holder:?}");
    }
}

#[tokio::test]
async fn the_node_port_accepts_tls_1_2_but_only_with_a_certificate() {
    use rustls::pki_types::{CertificateDer, pem::PemObject};
    let ours = Authority::new("ours");
    let server = ours.node(tempdir().unwrap().path(), &[HOST]);
    let folder = issued(&ours, Holder::Client, &[HOST]);
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(ours.pem.as_bytes()).unwrap()).unwrap();
    let mut client = ClientConfig::builder_with_provider(troupe_certs::CRYPTO.clone())
        .with_protocol_versions(&[&rustls::version::TLS12])
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    assert!(ends_at(Port::Nodes, &server, client.clone()).await.0.is_err());
    client.client_auth_cert_resolver =
        client_config(folder.path()).unwrap().client_auth_cert_resolver;
    let accepted = ends_at(Port::Nodes, &server, client).await.0.unwrap();
    assert!(accepted.certificate().is_some() && !accepted.is_from_node());
}

#[test]
fn a_certificate_names_hosts_but_not_ports() {
    let tls = Authority::new("ours").node(tempdir().unwrap().path(), &["db1.example", "::1", HOST]);
    for address in ["db1.example:1", "DB1.example:2", "[::1]:3", "127.0.0.1:4"] {
        assert!(tls.certificate().names(address), "{address}");
    }
    for address in ["db2.example:1", "db1.example", "127.0.0.2:4", "localhost:1", ":1", ""] {
        assert!(!tls.certificate().names(address), "{address}");
    }
}

#[tokio::test]
async fn both_sides_learn_why_a_certificate_was_rejected() {
    let ours = Authority::new("ours");
    let server = ours.node(tempdir().unwrap().path(), &[HOST]);
    let errors = async |authority: &Authority, holder| {
        let folder = issued(authority, holder, &[HOST]);
        fs::write(folder.path().join("ca.crt"), &ours.pem).unwrap();
        connect(&server, &folder).await.unwrap_err()
    };
    let [server, client] = errors(&ours, Holder::ExpiredNode).await;
    assert_eq!(server, "its certificate has expired");
    assert_eq!(client, "it rejected our certificate, which has expired or is not valid yet");
    for (name, reason) in [("other", "does not trust"), ("ours", "has an invalid signature")] {
        let [server, client] = errors(&Authority::new(name), Holder::Node).await;
        assert_eq!(server, "its certificate was not signed by an authority in ca.crt");
        assert!(client.ends_with(reason), "{client}");
    }
}

#[tokio::test]
async fn a_reload_changes_whom_a_node_trusts_unless_the_files_are_invalid() {
    let (old, new, folder) = (Authority::new("old"), Authority::new("new"), tempdir().unwrap());
    let server = old.node(folder.path(), &[HOST]);
    let [old_client, new_client] = [&old, &new].map(|it| issued(it, Holder::Client, &[]));
    assert_eq!(server.reload(), Ok(false));

    new.issue(folder.path(), Holder::ExpiredNode, &[HOST]);
    assert!(server.reload().is_err());
    assert!(connect(&server, &old_client).await.is_ok());

    new.issue(folder.path(), Holder::Node, &[HOST]);
    assert_eq!(server.reload(), Ok(true));
    assert!(connect(&server, &new_client).await.is_ok());
    fs::write(old_client.path().join("ca.crt"), &new.pem).unwrap();
    assert!(connect(&server, &old_client).await.is_err());
}

#[tokio::test]
async fn a_silent_client_is_dropped() {
    let server = Authority::new("ours").node(tempdir().unwrap().path(), &[HOST]);
    let listener = TcpListener::bind((HOST, 0)).await.unwrap();
    let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (socket, _) = listener.accept().await.unwrap();
    tokio::time::pause();
    let error = server.accept(socket, Port::Clients).await.err().unwrap();
    assert_eq!(error.kind(), io::ErrorKind::TimedOut);
}

#[tokio::test]
async fn a_handshake_does_not_run_on_the_thread_that_accepted_it() {
    let server = Authority::new("ours").node(tempdir().unwrap().path(), &[HOST]);
    let listener = TcpListener::bind((HOST, 0)).await.unwrap();
    let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let mut accept = Box::pin(server.accept(listener.accept().await.unwrap().0, Port::Clients));
    assert!(futures::poll!(&mut accept).is_pending());
    assert_eq!(Handle::current().metrics().num_alive_tasks(), 0);
    assert!(HANDSHAKES[Port::Clients as usize].metrics().num_alive_tasks() > 0);
}

#[tokio::test]
async fn a_long_chain_is_not_searched() {
    let ours = Authority::new("ours");
    let server = ours.node(tempdir().unwrap().path(), &[HOST]);
    let client = issued(&ours, Holder::Client, &[]);
    let path = client.path().join("client.crt");
    let own = fs::read_to_string(&path).unwrap();
    fs::write(&path, own.clone() + &ours.pem.repeat(short_chain::MAX_INTERMEDIATES)).unwrap();
    assert!(connect(&server, &client).await.is_ok());
    let large = fs::read_to_string(
        issued(&ours, Holder::Node, &["a.example"; 500]).path().join("node.crt"),
    );
    for intermediates in [ours.pem.repeat(short_chain::MAX_INTERMEDIATES + 1), large.unwrap()] {
        fs::write(&path, own.clone() + &intermediates).unwrap();
        let [why, _] = connect(&server, &client).await.unwrap_err();
        assert!(why.contains("at most 4 intermediates"), "{why}");
    }
}

#[test]
fn a_certificate_cannot_make_a_reason_long() {
    let defect = rustls::CertificateError::UnsupportedSignatureAlgorithmContext {
        signature_algorithm_id: vec![0xff; 32 << 10],
        supported_algorithms: Vec::new(),
    };
    assert!(explain(&rustls::Error::InvalidCertificate(defect)).unwrap().len() < 300);
}

/// Returns a node whose certificate is from `signer`, and is followed by that of `shown`.
fn signed_node(signer: &OwnAuthority, shown: &OwnAuthority, lifetime: Duration) -> (Tls, TempDir) {
    let (folder, key) = (tempdir().unwrap(), authority::new_key());
    let (hosts, public_key) = ([HOST.to_owned()], authority::public_key(&key).unwrap());
    let chain = authority::sign(
        signer,
        authority::Holder::Node(&hosts),
        &public_key,
        (SystemClock.unix(), lifetime),
    );
    let chain = chain.unwrap() + &shown.certificate;
    for (name, content) in
        [("ca.crt", &signer.certificate), ("node.crt", &chain), ("node.key", &key)]
    {
        fs::write(folder.path().join(name), content).unwrap();
    }
    (Tls::load(folder.path(), &["127.0.0.1:1"]).unwrap(), folder)
}

/// Returns the server's and the client's end of a connection.
async fn ends(server: &Tls, client: ClientConfig) -> (io::Result<Stream>, io::Result<Stream>) {
    ends_at(Port::Clients, server, client).await
}

async fn ends_at(
    port: Port,
    server: &Tls,
    client: ClientConfig,
) -> (io::Result<Stream>, io::Result<Stream>) {
    let listener = TcpListener::bind((HOST, 0)).await.unwrap();
    let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let accepted = server.accept(listener.accept().await.unwrap().0, port);
    tokio::join!(accepted, Stream::connect(Arc::new(client), socket, "127.0.0.1:1"))
}

const DAY: Duration = Duration::from_secs(24 * 3600);

#[tokio::test]
async fn a_fingerprint_admits_only_servers_that_its_authority_has_signed() {
    let [ours, other] = [(); 2].map(|()| authority::create(SystemClock.unix()));
    let try_server = async |signer, shown| {
        let client =
            ends(&signed_node(signer, shown, DAY).0, pinned_config(ours.fingerprint.clone()))
                .await
                .1;
        client.err().and_then(|error| explain(&error))
    };
    assert_eq!(try_server(&ours, &ours).await, None);
    assert_eq!(
        try_server(&other, &other).await.unwrap(),
        "its certificate is from another cluster than the join token"
    );
    assert!(try_server(&other, &ours).await.unwrap().contains("was not signed"));
}

#[tokio::test]
async fn a_connection_ends_when_its_certificate_expires_or_is_revoked() {
    let ours = authority::create(SystemClock.unix());
    let (server, client) = (signed_node(&ours, &ours, DAY).0, signed_node(&ours, &ours, DAY).0);
    let survives = async |event: &dyn Fn()| {
        let (here, there) = ends(&server, client.client_config()).await;
        let (mut here, mut there) = (here.unwrap(), there.unwrap());
        event();
        there.write_u8(1).await.unwrap();
        there.flush().await.unwrap();
        here.read_u8().await.is_ok()
    };
    let end = client.certificate().valid_until;
    assert!(survives(&|| server.withdraw_invalid(end)).await);
    assert!(!survives(&|| server.withdraw_invalid(UnixMillis(end.get() + 1))).await);
    assert!(!survives(&|| server.revoke(&[client.certificate().key.digest.clone()].into())).await);
    assert!(
        ends(&server, client.client_config()).await.0.unwrap().certificate().unwrap().is_revoked
    );
}

#[test]
fn a_certificate_is_due_after_a_third_of_its_lifetime() {
    let ours = authority::create(SystemClock.unix());
    let certificate = signed_node(&ours, &ours, 3 * DAY).0.certificate();
    assert_eq!(
        certificate.valid_until.get() - authority::renewal_time(&certificate).get(),
        2 * 24 * 3600 * 1000
    );
}

#[test]
fn handshakes_do_not_use_the_slow_curve() {
    const P256_PUBLIC_KEY_BYTES: usize = 91;
    for key in [authority::new_key(), authority::create(UnixMillis(1 << 40)).key] {
        assert_eq!(authority::public_key(&key).unwrap().len(), P256_PUBLIC_KEY_BYTES);
    }
    assert!(
        troupe_certs::CRYPTO.kx_groups.iter().all(|it| it.name() != rustls::NamedGroup::secp384r1)
    );
}
