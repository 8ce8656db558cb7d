//! Node-to-node transport: gRPC streams, batched across Regions.
//!
//! ```text
//!             this node                                     remote node
//!  Transport ── GrpcTransport ─┬─ PeerLink actor ═ Raft, Regions ═► NodeService ─► RaftInbox
//!    (port)                    │    (one per node)                      │         ─► RegionService
//!                              └─ Channels ═══ Pd, Timestamps, ════════►│         ─► LocalPd
//!                                              Trace, Snapshot          └─ receive_snapshot
//! ```
//! | file | subject |
//! |---|---|
//! | [`port`] | the trait used by the rest of the node |
//! | [`node`] | the traits through which it calls the rest of the node, and the directory of nodes |
//! | [`grpc`] | its gRPC implementation |
//! | [`link`] | actor and pure core of the link to one remote node |
//! | `dial`, [`greeting`] | opening a connection, and finding out who is at its other end |
//! | [`relay`] | reaching a node through a third one |
//! | `channels`, `ordered`, `send_snapshot` | traffic that does not use a link |
//! | [`server`], `connection`, `admission`, `service`, `receive_snapshot` | the server side |
//! | [`folder`], [`limiter`] | the directory and the bandwidth of a snapshot in transit |
//! | `strangers` | limits for clients that have not signed in |
//! | [`http2`], `bodies` | an incoming HTTP/2 connection; the JSON API uses them too |
//! | [`clients`] | hands other requests to the gateway for TiKV's clients |
//! | [`tls`], `sender` | certificates, and whom a connection may speak for |
//! | [`runtime`] | network threads, node identity |
//! | [`wire`] | frames of `proto/node.proto` |
//! | `compression` | smaller frames for a far node |
//! | [`options`], [`counters`] | limits, statistics |
//!
//! The receiver checks every frame's cluster id, and that any Store it addresses is local.
//! Mismatches are dropped or rejected, and counted.
mod admission;
mod bodies;
mod channels;
pub mod clients;
mod compression;
mod connection;
pub mod counters;
mod dial;
pub mod folder;
pub mod greeting;
pub mod grpc;
pub mod http2;
pub mod limiter;
pub mod link;
pub mod node;
pub mod options;
mod ordered;
pub mod port;
mod reads;
mod receive_snapshot;
pub mod relay;
pub mod runtime;
mod send_snapshot;
mod sender;
pub mod server;
mod service;
mod strangers;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod tls;
mod unverified;
pub mod wire;

pub use counters::NetCounters;
pub use greeting::Doorkeeper;
pub use grpc::GrpcTransport;
pub use link::actor::LinkParts;
pub use options::{LinkOptions, ServerOptions, TransportOptions};
pub use port::{OutgoingSnapshot, Transport, TransportError};
pub use runtime::{Identity, NetRuntime};
pub use sender::{REVOKED, wrong_host};
pub use server::{ClientPorts, ServerHandle, ServerParts, serve};
pub use strangers::Strangers;
pub use tls::Tls;

#[cfg(test)]
mod tests;
