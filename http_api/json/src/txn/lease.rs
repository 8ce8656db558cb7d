//! Leases in requests and replies.
use super::numbers::digits;
use crate::bytes::BytesOut;
use crate::error::Problem;
use crate::reply::Decimal;
use serde::Serialize;
use troupe_types::Timestamp;
use troupe_types::report::service::LeaseReport;
use utoipa::ToSchema;

/// Parses a lease id.
///
/// # Errors
/// `BAD_PARAMETER`.
pub fn id(text: &str) -> Result<Timestamp, Problem> {
    let id = digits(text).filter(|id| *id > 0).map(Timestamp);
    id.ok_or_else(|| {
        let detail = format!("a lease id must be a decimal number, not `{text}`");
        Problem::bad_parameter("lease", detail)
    })
}

/// A lease.
#[derive(Debug, Serialize, ToSchema)]
pub struct LeaseOut {
    /// Id of the lease.
    #[schema(value_type = String, example = "455930112233472001")]
    pub lease: Decimal,
    /// Time to live after each keepalive, in milliseconds.
    pub granted_ttl_ms: u64,
    /// Milliseconds until the lease expires, unless it is kept alive.
    pub ttl_ms: u64,
}

impl<L: Into<LeaseReport>> From<L> for LeaseOut {
    fn from(lease: L) -> Self {
        let lease: LeaseReport = lease.into();
        let (granted_ttl_ms, ttl_ms) = (lease.ttl_ms, lease.left_ms);
        Self { lease: Decimal(lease.id.get()), granted_ttl_ms, ttl_ms }
    }
}

/// A page of leases.
#[derive(Debug, Serialize, ToSchema)]
pub struct LeasesOut {
    /// Leases, oldest first. A short or empty page is not necessarily the last.
    pub items: Vec<LeaseOut>,
    /// Cursor for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}

/// A key attached to a lease.
#[derive(Debug, Serialize, ToSchema)]
pub struct LeaseKey {
    pub key: BytesOut,
}

/// A page of the keys attached to a lease.
#[derive(Debug, Serialize, ToSchema)]
pub struct LeaseKeysOut {
    /// Keys, in order. A short or empty page is not necessarily the last.
    pub items: Vec<LeaseKey>,
    /// Cursor for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}

/// Result of revoking a lease.
#[derive(Debug, Serialize, ToSchema)]
pub struct RevokedOut {
    /// Id of the lease.
    #[schema(value_type = String)]
    pub lease: Decimal,
    /// Number of keys deleted so far.
    pub deleted: u64,
    /// Whether all its keys have been deleted. If not, deletion continues in the background.
    pub done: bool,
}
