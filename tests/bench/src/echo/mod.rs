//! `troupe-bench echo`: responds to every request immediately and stores nothing. The load
//! generator is measured against it in the same run as the databases, to show how far the generator
//! is from being the bottleneck.
mod grpc;
mod http;

use crate::cli::EchoProtocol;
use tokio::net::TcpListener;
use troupe_terminal::CliError;
use troupe_terminal::output::write_line;

/// Prints the listen address and serves until killed.
///
/// # Errors
/// Fails if no port is available or stdout is closed.
pub(super) async fn run(protocol: EchoProtocol, value_bytes: usize) -> Result<(), CliError> {
    let failed = |source| CliError::io("cannot listen", source);
    let listener = TcpListener::bind("127.0.0.1:0").await.map_err(failed)?;
    write_line(&listener.local_addr().map_err(failed)?.to_string())?;
    let value = vec![b'v'; value_bytes];
    match protocol {
        EchoProtocol::Http => http::serve(listener, value).await,
        EchoProtocol::Grpc => grpc::serve(listener, value).await,
    }
}
