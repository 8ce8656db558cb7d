//! The vocabulary of Troupe: ids, keys, Regions, commands, requests, replies and errors.
//!
//! This crate is pure: no clock, thread, socket, file or random source. Every other crate depends
//! on it and it depends on none of them.
//!
//! | file | subject |
//! |---|---|
//! | [`ids`] | newtypes for every id and quantity |
//! | [`moment`] | points on a monotonic clock |
//! | [`duration`] | durations as text |
//! | [`key`] | keys, key ranges and the mode prefixes of the spaces |
//! | [`range_set`] | sets of key ranges |
//! | [`region`] | Region descriptor, peers, epoch and its comparison rules |
//! | [`range_change`] | the steps of splits and merges |
//! | [`census`] | how the followers of a Store's leaders keep up |
//! | [`check`] | consistency checks: requests, checksums and results |
//! | [`command`] | Raft entry payloads, read commands and their replies |
//! | [`ingest`] | sorted rows and files, for bulk loads |
//! | [`raw_value`] | how a raw value and its expiry are stored |
//! | [`request`] | protocol-independent requests to a Region, and their replies |
//! | [`txn`] | transactions: commands, locks, rows, safe points, interactive transactions |
//! | [`changes`] | the history of keys, for watches, feeds and backups |
//! | [`error`] | error classes, stable codes, region errors |
//! | [`pd`] | Placement Driver requests and replies |
//! | [`access`] | users, roles and tokens, and what they allow |
//! | [`raft_message`] | Raft messages between Stores |
//! | [`donor`] | snapshots that a follower sends for its leader |
//! | [`trace`] | trace context carried by messages |
//! | [`report`] | what the actors, the coprocessor and the jobs report to users |
//! | [`footprint`] | memory use estimates |
//! | [`plain_json`] | parses JSON of any shape from a client |
//! | [`version`] | the cluster version, and the features that wait for it |
//! | [`codec`] | the versioned byte format of everything stored or sent |
pub mod access;
pub mod bulk;
pub mod census;
pub mod changes;
pub mod check;
pub mod codec;
pub mod command;
pub mod donor;
pub mod duration;
pub mod error;
pub mod footprint;
pub mod ids;
pub mod ingest;
pub mod key;
pub mod moment;
pub mod pd;
pub mod plain_json;
pub mod raft_message;
pub mod range_change;
pub mod range_set;
pub mod raw_value;
pub mod region;
pub mod report;
pub mod request;
pub mod resolved;
pub mod support;
pub mod trace;
pub mod txn;
pub mod version;

pub use command::{ReadCommand, ReadReply, WriteCommand, WriteReply};
pub use error::{Class, Code, RegionError};
pub use footprint::Footprint;
pub use ids::{
    ClusterId, Generation, LogIndex, NodeId, PeerId, RAFT_INIT_INDEX, RAFT_INIT_TERM, RegionId,
    SYSTEM_REGION, StoreId, Term, Timestamp, UnixMillis,
};
pub use key::{Key, KeyRange};
pub use moment::{Moment, to_millis};
pub use range_change::Merge;
pub use range_set::RangeSet;
pub use region::{Peer, PeerRole, Region, RegionEpoch};
pub use trace::TraceTags;
