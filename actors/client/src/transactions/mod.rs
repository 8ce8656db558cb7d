//! Transactions across Regions. Each type has one duty and uses only those below it.
//!
//! | type | module | duty |
//! |---|---|---|
//! | `SessionGateway` | `session_gateway` | forwards to the owner of an interactive transaction |
//! | `Remote` | `remote` | hands a request to the far node that leads its data |
//! | `Coordinator` | `coordinator` | runs a transaction's steps and commits it |
//! | `SnapshotReader` | `reader` | reads at a timestamp |
//! | `LockResolver` | `resolver` | resolves the locks of other transactions |
//! | `Oracle` | `oracle` | timestamps and the cluster's time |
pub(crate) mod coordinator;
pub(crate) mod oracle;
pub(crate) mod reader;
pub(crate) mod remote;
pub(crate) mod resolver;
pub(crate) mod session_gateway;
