//! Bodies with which a new node gets its certificate.
use super::txn::when::WallTime;
use serde::{Deserialize, Serialize};
use std::fmt;
use troupe_actors::transport::tls::secrets;
use troupe_types::access::Digest;
use utoipa::ToSchema;

const PREFIX: &str = "troupe_join_";

/// A one-time secret, and the fingerprint of the authority whose cluster it admits to.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    pub fingerprint: Digest,
    pub secret: String,
}

impl JoinToken {
    /// Parses the form that [`JoinToken::reveal`] returns.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (fingerprint, secret) = text.trim().strip_prefix(PREFIX)?.split_once('_')?;
        let is_hash = |text: &str| text.len() == 64 && text.bytes().all(|c| c.is_ascii_hexdigit());
        let token = Self { fingerprint: Digest(fingerprint.to_owned()), secret: secret.to_owned() };
        (is_hash(fingerprint) && is_hash(secret)).then_some(token)
    }

    /// Returns the text for `troupe start --token`.
    #[must_use]
    pub fn reveal(&self) -> String {
        format!("{PREFIX}{}_{}", self.fingerprint.0, self.secret)
    }
}

/// Omits the secret.
impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinToken({})", secrets::digest(self.secret.as_bytes()).id())
    }
}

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
