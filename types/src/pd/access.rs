//! Requests to PD about users, join tokens and the certificates of nodes.
use super::{NodeInfo, PdRequest};
use crate::access::{Access, AccessChange, Author, Digest};
use crate::ids::{NodeId, UnixMillis};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The cluster's certificate authority.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    /// In PEM format, like `key`.
    pub certificate: String,
    pub key: String,
    pub fingerprint: Digest,
    pub valid_from: UnixMillis,
}

/// Omits the key.
impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Authority({})", self.fingerprint.id())
    }
}

/// What a node wants its certificate to say.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeKey {
    /// A `SubjectPublicKeyInfo` in DER format.
    pub public_key: Bytes,
    /// The hash of `public_key`.
    pub digest: Digest,
    pub hosts: Vec<String>,
}

/// A request about access to the cluster. Each is safe to repeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessRequest {
    /// Returns [`AccessReply::Access`].
    Get,
    /// Reports the node's public key. Returns [`AccessReply::Access`], or [`AccessReply::Done`] if
    /// `version` is current.
    Poll { node: NodeId, key: Option<Digest>, version: Option<u64> },
    /// Returns [`AccessReply::Access`].
    Change(AccessChange, Author),
    /// Gives any node a new version sooner than it would poll for it. Never reaches PD itself.
    Publish(Arc<Access>),
    /// Stores the authority, unless PD has a newer one. Returns [`AccessReply::Done`].
    SetAuthority(Authority),
    /// Returns [`AccessReply::Fingerprint`].
    AddJoinToken { token: Digest, expires_at: UnixMillis, author: Author },
    /// Returns [`AccessReply::Done`].
    RevokeJoinTokens,
    /// Admits a node as [`PdRequest::Join`] does, and uses up `token`. Returns [`AccessReply::Certificate`].
    Enrol { token: Digest, key: NodeKey, node: NodeInfo, identities: Vec<u64> },
    /// Returns [`AccessReply::Certificate`].
    Renew { node: NodeId, key: NodeKey },
}

impl AccessRequest {
    /// See [`PdRequest::is_change`].
    #[must_use]
    pub fn is_change(&self) -> bool {
        match self {
            Self::Change(..)
            | Self::AddJoinToken { .. }
            | Self::RevokeJoinTokens
            | Self::Enrol { .. } => true,
            Self::Get
            | Self::Poll { .. }
            | Self::Publish(_)
            | Self::SetAuthority(_)
            | Self::Renew { .. } => false,
        }
    }
}

impl From<AccessRequest> for PdRequest {
    fn from(request: AccessRequest) -> Self {
        Self::Access(Box::new(request))
    }
}

/// The reply to an [`AccessRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessReply {
    Done,
    Access(Arc<Access>),
    /// Of the cluster's authority.
    Fingerprint(Digest),
    /// PD's core has no randomness to sign with. Its actor turns this into a certificate.
    Unsigned {
        authority: Box<Authority>,
        node: NodeId,
        key: NodeKey,
        lifetime: Duration,
    },
    /// Both in PEM format.
    Certificate {
        node: NodeId,
        chain: String,
        authority: String,
    },
}
