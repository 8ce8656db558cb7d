//! Troupe's actors and their runtime: four crates under one name.
//!
//! ```text
//! gateway ─► client ─┬────────────► replica ─► storage
//!                    └─ transport ─► replica on another node
//! ```
//! | crate | subject | depends on |
//! |---|---|---|
//! | [`runtime`] | what every actor gets: mailbox, supervision, traces, clock | |
//! | [`transport`] | node-to-node network | `runtime` |
//! | [`replica`] | the Store and the actors that replicate and apply its Regions | the first two |
//! | [`client`] | the caller's side: routing, retries, transactions | the first two |
//!
//! The parts call each other through the traits in [`node`]. Only the timer in [`resolved`] needs
//! both a client and replicas.
pub mod resolved;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

pub use troupe_client as client;
pub use troupe_replica as replica;
pub use troupe_runtime as runtime;
pub use troupe_transport::node;

/// [`troupe_transport`], with a server that updates the client's copy of the users.
pub mod transport {
    pub use server::ServerParts;
    pub use troupe_transport::*;

    /// The server side.
    pub mod server {
        use troupe_client::access::SharedAccess;
        pub use troupe_transport::server::*;

        /// The server's request handlers and settings.
        pub type ServerParts = troupe_transport::ServerParts<SharedAccess>;
    }
}

/// Another path to [`client::background`] and [`resolved`]. Backups and feeds are in `troupe-jobs`.
pub mod jobs {
    pub use crate::resolved;
    pub use troupe_client::background::*;
}

#[cfg(test)]
mod tests;
