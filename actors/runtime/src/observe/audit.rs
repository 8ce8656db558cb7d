//! The events of a node's audit log. They hold no keys, values or tokens.
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use troupe_types::UnixMillis;

pub use troupe_types::access::AuditKind;

/// Who did what.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEvent {
    pub at_ms: UnixMillis,
    pub kind: AuditKind,
    pub user: Option<String>,
    /// Such as `token 3f9a0c1b22d4e5f6`, which is the token's id.
    pub credential: String,
    pub from: Option<IpAddr>,
    /// The method and path, without any key.
    pub request: String,
    pub detail: String,
    /// `None` for a sign-in, or if the client left before the outcome was known.
    pub status: Option<u16>,
    pub request_id: String,
    /// Number of events of this kind that were dropped since the previous one.
    pub skipped: u64,
}

/// Keeps a node's audit events.
pub trait AuditLog: Send + Sync + 'static {
    /// Adds `event` without blocking. Returns `false` if it is dropped.
    fn record(&self, event: AuditEvent) -> bool;

    /// Returns up to `limit` recent events of this kind, newest first. May block.
    fn last(&self, kind: AuditKind, limit: usize) -> Vec<AuditEvent>;
}
