//! Reads a directory of certificates, and explains failed handshakes. Nodes and clients share it.
//!
//! The directory holds `ca.crt`, and may hold `client.crt` and `client.key`, or `node.crt` and `node.key`.
mod errors;
mod files;

pub use errors::{TlsError, defect, explain, is_rejection};
pub use files::{CRYPTO, Files, client_config, outgoing, owner_in, without_roots};
