//! What a node accepts, and how much of it at a time. The state holds these limits, and the gate and
//! the handlers apply them.
//!
//! | file | subject |
//! |---|---|
//! | [`host`] | host and origin checks |
//! | [`admission`] | requests and bytes in flight |
//! | `waiting` | evicting slow clients when memory runs out |
//! | [`connection`] | connection timeouts |
//! | `places` | connection slots and eviction |
//! | `billing` | charging a connection's requests and bytes to its user |
//!
//! The limits below apply to single operations.
pub mod admission;
pub(crate) mod billing;
pub mod connection;
pub mod host;
mod places;
pub(crate) mod waiting;

use troupe_actors::runtime::open_files;
use troupe_config::Config;

/// The most streams that a node serves at a time.
pub const MAX_STREAMS: usize = 16;
/// The limit for all streams together. It is separate from the memory for requests, which a client that
/// stops reading must not use up.
pub const MAX_UNREAD_BYTES: usize = 32 << 20;

/// Number of lists that a node requests from PD at a time. One can take megabytes, and shares its
/// connection with the timestamps that every transaction needs.
pub const MAX_LISTS: usize = 2;

/// Anyone may ask to join, and each request keeps its connection for as long as PD is down.
pub(crate) const MAX_JOINS: usize = 64;

/// A waiting request's connection cannot be evicted, so this must stay well below the number of
/// connections that are reserved for probes.
pub(crate) const MAX_SCRAPES: usize = 8;

/// Returns how many takes may wait on a node. They must leave room for the requests that they wait for.
pub(crate) fn max_waiting_takes(config: &Config) -> usize {
    let connections = config.http.sockets(open_files::limit()).http;
    connections.min(config.limits.in_flight_requests) / 2
}
