//! The gateway for TiKV's clients. Every node acts as a Store, as PD and as PD's etcd, all on its
//! gRPC port. `docs/COMPATIBILITY.md` lists the calls.
//!
//! ```text
//! gRPC port ─► gateway thread ─► exchange ─┬─► tikv ──┐
//!                                          ├─► pd ────┼─► KvService
//!                                          └─► etcd ──┘
//! ```
//! | module | subject |
//! |---|---|
//! | `gateway` | threads, and the choice of service |
//! | `exchange`, `framing` | one gRPC request: its messages in both directions |
//! | `connection`, `call` | who the client is, and its limits |
//! | `admission` | how many connections and requests may be open |
//! | `audit` | how a request appears in the audit log |
//! | `shared` | the way from a request to the state of each service |
//! | `view` | keys and Regions as clients see them |
//! | `tikv`, `pd`, `etcd`, `import`, `br`, `cdc` | the services |
mod admission;
mod audit;
mod br;
mod call;
mod cdc;
mod connection;
mod etcd;
mod exchange;
mod framing;
mod gateway;
mod import;
mod pd;
mod shared;
mod tikv;
mod view;

pub use gateway::{Gateway, GatewayParts};
pub use pd::PdRegistry;

/// The messages of all services.
#[allow(clippy::all, reason = "generated code")]
pub mod proto {
    include!(concat!(env!("OUT_DIR"), "/all.rs"));

    /// An encoded `FileDescriptorSet`.
    pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
}
