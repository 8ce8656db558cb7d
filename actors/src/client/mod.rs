//! The caller's side of a request: everything between a gateway and the Regions.
//!
//! | module | subject |
//! |---|---|
//! | [`kv_service`] | one function per command; routing, retries and the transaction coordinator |
//! | [`txn_session`] | interactive transactions, one actor each |
//! | [`pd_client`] | locates and calls the PD leader |
//! | [`access`] | credentials, permissions and limits of users |
//! | [`memory`] | memory limits for requests |
pub mod access;
pub mod kv_service;
pub mod memory;
pub mod pd_client;
pub mod txn_session;
