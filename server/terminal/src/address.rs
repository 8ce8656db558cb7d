//! The addresses of nodes, as users write them.
use std::net::IpAddr;

/// The default port of the JSON API.
pub const HTTP_PORT: u16 = 20180;
/// The default port for other nodes and TiKV's clients.
pub const GRPC_PORT: u16 = 20160;

/// Joins a host and a port.
pub fn address(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Adds the default HTTP port to an address that has no port.
pub fn with_http_port(node: &str) -> String {
    let host = node.trim_start_matches('[').trim_end_matches(']');
    let is_host = !node.contains([':', '/']) || host.parse::<IpAddr>().is_ok();
    if is_host { address(host, HTTP_PORT) } else { node.to_owned() }
}

#[cfg(test)]
mod tests;
