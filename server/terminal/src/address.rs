//! The addresses of nodes, as users write them.
pub use troupe::http::{HTTP_PORT, with_http_port};

/// The default port for other nodes and TiKV's clients.
pub const GRPC_PORT: u16 = 20160;

/// Joins a host and a port.
pub fn address(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
