//! Transactions across Regions. Each type has one duty and uses only those below it.
//!
//! | type | module | duty |
//! |---|---|---|
//! | `SessionGateway` | `session_gateway` | forwards to the owner of an interactive transaction |
//! | `Coordinator` | `coordinator` | runs a transaction's steps and commits it |
//! | `SnapshotReader` | `reader` | reads at a timestamp |
//! | `LockResolver` | `resolver` | resolves the locks of other transactions |
//! | `Oracle` | `oracle` | timestamps and the cluster's time |
pub(crate) mod coordinator;
pub(crate) mod oracle;
pub(crate) mod reader;
pub(crate) mod resolver;
pub(crate) mod session_gateway;
