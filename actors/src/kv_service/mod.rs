//! The service layer: one async function per command, shared by all gateways.
//!
//! ```text
//! gateway ─► KvService ─► route of the key (cache, else PD) ─► its leader ─┬─ this node: RegionService
//!               ▲                                                          └─ another: Transport
//!               └── on error: try a new leader or descriptor, back off, or give up ◄─────┘
//! ```
//! A request is retried until its deadline, but never once it *may* have taken effect: a write
//! whose outcome is unknown fails with `OUTCOME_UNKNOWN`. Every other error guarantees that the
//! write had no effect.
//!
//! | file | subject |
//! |---|---|
//! | `api` | types exchanged with gateways |
//! | [`core`] | pure logic: Region cache, retry decisions, final error codes |
//! | `routes` | fills the cache from PD |
//! | `ask` | sends one request to one Region, retrying until the deadline |
//! | `reads`, `writes`, `ranges` | commands that may span several Regions |
//! | `swap` | conditional writes and TTL updates of raw keys |
//! | `large` | memory for reads of large values |
//! | `admin` | replica status and requests to PD |
//! | `traces` | records spans and gathers traces from all nodes |
mod admin;
mod api;
mod ask;
pub mod core;
mod large;
mod ranges;
mod reads;
mod routes;
mod swap;
mod traces;
pub mod txn;
mod writes;

pub use api::{
    CallOptions, KvService, ScanOptions, ScanPage, ServedBy, ServiceError, ServiceParts, StoppedBy,
    WriteOutcome,
};

#[cfg(test)]
mod tests;
