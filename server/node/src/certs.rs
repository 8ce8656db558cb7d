//! `troupe init` and `troupe cert`: write directories of certificates. Neither needs a running cluster.
use crate::cli::{CertCommand, InitArgs};
use crate::files::{create_folder, nodes_known_to, replace};
use bytes::Bytes;
use std::io;
use std::net::{IpAddr, ToSocketAddrs, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;
use troupe_actors::runtime::env::Clock;
use troupe_actors::runtime::real_env::SystemClock;
use troupe_actors::transport::tls::authority::{self, Holder};
use troupe_actors::transport::tls::{Certificate, host_of};
use troupe_config::PdConfig;
use troupe_terminal::CliError;
use troupe_terminal::address::{HTTP_PORT, address};
use troupe_terminal::cli::ClientArgs;
use troupe_types::access::{ADMIN, is_valid_name};
use troupe_types::pd::access::Authority;

/// The lifetime of the first administrator's certificate.
const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
/// Reserved for documentation, so it is reached by the default route.
const ANY_REMOTE_ADDRESS: &str = "192.0.2.1:9";

/// Says what to do about a node's certificate that is missing or has expired.
pub(crate) const HOW_TO_REPLACE: &str =
    "start with --join and a new --token, or issue another with `troupe cert node`";

/// Returns where a node keeps its certificates unless `node.certs` says otherwise.
pub(crate) fn of_node(data: &Path) -> PathBuf {
    data.join("certs")
}

/// Returns the address from which this machine would reach `remote`. Sends nothing.
pub(crate) fn own_address(remote: &str) -> io::Result<IpAddr> {
    let remote = remote.to_socket_addrs()?.next().ok_or(io::ErrorKind::NotFound)?;
    let socket = UdpSocket::bind(if remote.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
    socket.connect(remote)?;
    Ok(socket.local_addr()?.ip())
}

/// Creates the cluster's authority, an administrator's certificate and the first node's.
pub fn init(args: &InitArgs) -> Result<(), CliError> {
    let node = of_node(&args.data);
    if let Some(used) = [&args.out, &node].into_iter().find(|folder| folder.join("ca.crt").exists())
    {
        let problem = format!(
            "{} already holds an authority; a cluster needs `troupe init` only once",
            used.display()
        );
        return Err(CliError::Usage(problem));
    }
    let hosts = first_hosts(args)?;
    check_hosts(&hosts)?;
    create_folder(&args.data).map_err(cannot_write(&args.data))?;
    let authority = create(&args.out)?;
    issue_node(&authority, &hosts, &node)?;
    keep_key(&authority, &node)?;
    let out = std::path::absolute(&args.out).map_err(cannot_write(&args.out))?;
    let data = if args.data == Path::new("data") {
        String::new()
    } else {
        format!(" --data {}", args.data.display())
    };
    troupe_terminal::output::write_line(&format!(
        "Created the cluster's certificate authority.\n  \
         {}: its key, and the certificate of the user admin. Keep them safe.\n  \
         {}: the same key, and this node's certificate for {}\n\n\
         Start the first node:\n  troupe start{data}\n\n\
         Then, in another terminal, get a token for each further node:\n  \
         export TROUPE_URL={} TROUPE_CERTS={}\n  troupe join-token",
        args.out.display(),
        node.display(),
        hosts.join(", "),
        address(&hosts[0], HTTP_PORT),
        out.display(),
    ))
}

/// Returns the hosts for the first node's certificate. The node listens on the first host. Former hosts
/// stay, or the node would mistake its data for a copy.
fn first_hosts(args: &InitArgs) -> Result<Vec<String>, CliError> {
    // The list does not say which entry is this node's.
    let nodes = nodes_known_to(&args.data);
    let is_alone = nodes.len() <= 1;
    let addresses = nodes.iter().map(|(node, _)| &node.grpc_address);
    let former = addresses.filter(|address| is_alone || is_local(address));
    let former: Vec<_> = former.filter_map(|it| Some(host_of(it)?.to_str().into_owned())).collect();
    let mut hosts = args.host.clone();
    // A node stays where its peers know it.
    if hosts.is_empty() && (is_alone || former.is_empty()) {
        let unknown =
            |source| CliError::io("cannot find this machine's address; pass --host", source);
        hosts.push(own_address(ANY_REMOTE_ADDRESS).map_err(unknown)?.to_string());
    }
    for host in former {
        if !hosts.contains(&host) {
            hosts.push(host);
        }
    }
    Ok(hosts)
}

/// Returns whether the host of `address` is this machine.
fn is_local(address: &str) -> bool {
    let mut all = address.to_socket_addrs().into_iter().flatten();
    all.any(|address| UdpSocket::bind((address.ip(), 0)).is_ok())
}

/// Issues a certificate with the authority's key in the directory that `--certs` names.
pub fn run(client: &ClientArgs, command: &CertCommand) -> Result<(), CliError> {
    let missing =
        || CliError::Usage("pass --certs with the directory that holds ca.key".to_owned());
    let authority = read_authority(client.certs.as_deref().ok_or_else(missing)?)?;
    let out = match command {
        CertCommand::Node { hosts, out } => {
            check_hosts(hosts).and_then(|()| issue_node(&authority, hosts, out)).map(|()| out)?
        }
        CertCommand::Client { user, ttl, out } => {
            check_client(user, *ttl, out)?;
            issue(&authority, Holder::User(user), *ttl, out).map(|()| out)?
        }
    };
    eprintln!("troupe: wrote the certificate to {}", out.display());
    Ok(())
}

/// A node with encryption keeps its own `ca.key` encrypted.
fn read_authority(folder: &Path) -> Result<Authority, CliError> {
    let path = folder.join("ca.key");
    let key = crate::keys::decrypt(&path, std::fs::read(&path).unwrap_or_default())?;
    let certificates = std::fs::read_to_string(folder.join("ca.crt")).unwrap_or_default();
    match authority::find(&certificates, &String::from_utf8_lossy(&key)) {
        Some(authority) => Ok(authority),
        // This says what is wrong with the files.
        None => authority::read(folder).map_err(|error| CliError::Usage(error.to_string())),
    }
}

fn check_client(user: &str, ttl: Duration, out: &Path) -> Result<(), CliError> {
    let present =
        std::fs::read(out.join("client.crt")).ok().and_then(|pem| Certificate::from_pem(&pem));
    Err(CliError::Usage(match present.filter(|it| it.name != user) {
        _ if !is_valid_name(user) => format!("`{user}` cannot be the name of a user"),
        _ if ttl > 10 * YEAR => "--ttl must be at most 3650d".to_owned(),
        Some(other) => format!(
            "{} holds the certificate of user {}; choose another --out",
            out.display(),
            other.name
        ),
        None => return Ok(()),
    }))
}

fn check_hosts(hosts: &[String]) -> Result<(), CliError> {
    match hosts.iter().find(|host| host_of(&address(host, 1)).is_none()) {
        Some(host) => Err(CliError::Usage(format!("`{host}` is not a host name or an IP address"))),
        None => Ok(()),
    }
}

fn cannot_write(folder: &Path) -> impl Fn(io::Error) -> CliError {
    move |source| CliError::io(format!("cannot write to {}", folder.display()), source)
}

/// Creates an authority in `folder`, along with the certificate of the first user.
pub fn create(folder: &Path) -> Result<Authority, CliError> {
    let authority = authority::create(SystemClock.unix());
    keep_key(&authority, folder)?;
    issue(&authority, Holder::User(ADMIN), YEAR, folder)?;
    Ok(authority)
}

/// Writes `ca.key`. A node that finds such a key passes it on to PD.
pub fn keep_key(authority: &Authority, folder: &Path) -> Result<(), CliError> {
    let written = create_folder(folder)
        .and_then(|()| replace(&folder.join("ca.key"), authority.key.as_bytes()));
    written.map_err(cannot_write(folder))
}

/// Writes a certificate for a node at `hosts` to `folder`.
pub fn issue_node(authority: &Authority, hosts: &[String], folder: &Path) -> Result<(), CliError> {
    issue(authority, Holder::Node(hosts), PdConfig::default().certificate_lifetime, folder)
}

/// Writes a certificate. Keeps the key and `ca.crt` if they exist.
fn issue(
    authority: &Authority,
    holder: Holder<'_>,
    lifetime: Duration,
    folder: &Path,
) -> Result<(), CliError> {
    let owner = if matches!(holder, Holder::Node(_)) { "node" } else { "client" };
    let trusted = std::fs::read_to_string(folder.join("ca.crt"));
    if trusted.is_ok_and(|pem| authority::find(&pem, &authority.key).is_none()) {
        return Err(CliError::Usage(format!(
            "{} does not hold this authority; check --certs, or append its ca.crt first",
            folder.join("ca.crt").display()
        )));
    }
    let left = authority::time_left(authority, SystemClock.unix()).map_err(CliError::Failed)?;
    if left < lifetime {
        eprintln!(
            "troupe: the authority expires within {} days, and this certificate with it. {}",
            left.as_secs().div_ceil(24 * 3600),
            authority::SEE_MANUAL
        );
    }
    let public_key = key(folder, owner).map_err(cannot_write(folder))?;
    let chain = authority::sign(authority, holder, &public_key, (SystemClock.unix(), lifetime))
        .map_err(CliError::Failed)?;
    if !folder.join("ca.crt").exists() {
        replace(&folder.join("ca.crt"), authority.certificate.as_bytes())
            .map_err(cannot_write(folder))?;
    }
    replace(&folder.join(format!("{owner}.crt")), chain.as_bytes()).map_err(cannot_write(folder))
}

/// Returns the public part of `owner`'s key in `folder`. Creates the key, durably, if there is none.
pub(crate) fn key(folder: &Path, owner: &str) -> io::Result<Bytes> {
    let path = folder.join(format!("{owner}.key"));
    if !path.exists() {
        create_folder(folder)?;
        replace(&path, authority::new_key().as_bytes())?;
    }
    let unreadable = || io::Error::other(format!("{owner}.key is not an unencrypted PKCS #8 key"));
    authority::public_key(&std::fs::read_to_string(&path)?).ok_or_else(unreadable)
}

#[cfg(test)]
mod tests;
