//! Bodies with which a new node gets its certificate.
use super::txn::when::WallTime;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A join token to create.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct JoinTokenBody {
    /// At most 7d. Default: 1h.
    #[schema(value_type = Option<super::formats::Duration>)]
    pub ttl: Option<String>,
}

/// A new join token.
#[derive(Serialize, ToSchema)]
pub struct JoinTokenOut {
    /// It is not stored, and cannot be shown again.
    pub token: String,
    /// This node's address, for `--join`.
    pub join: String,
    #[schema(value_type = String, format = DateTime)]
    pub expires_at: WallTime,
}

/// A new node's request for its certificate.
#[derive(Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct JoinBody {
    /// The second half of the join token.
    pub secret: String,
    /// The node's `SubjectPublicKeyInfo`, in hexadecimal DER.
    pub public_key: String,
    /// The node's advertised addresses. The certificate names their hosts.
    pub http: String,
    pub grpc: String,
    pub version: String,
    /// The random number of each data directory, in decimal.
    pub identities: Vec<String>,
}

/// A new node's certificate.
#[derive(Debug, Deserialize, Serialize, ToSchema)]
pub struct JoinedOut {
    pub node: u64,
    /// The content of `node.crt`.
    pub certificate: String,
    /// The content of `ca.crt`.
    pub authority: String,
}
