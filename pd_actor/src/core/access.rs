//! Stores users, roles and tokens, admits nodes by join token, and decides who gets a certificate.
//!
//! `tests/simulated/joining.rs` checks the rules for joining, which `docs/internals/threats.md` lists.
use super::Turn;
use super::rows::{ACCESS, AUTHORITY, JOIN_TOKENS, key_row, put};
use super::serving::{Serving, refuse};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use troupe_actors::transport::tls::authority::time_left;
use troupe_types::access::{Access, Digest, Refusal};
use troupe_types::pd::access::{AccessReply, AccessRequest, Authority, NodeKey};
use troupe_types::pd::{NodeInfo, PdError, StoreState};
use troupe_types::{Code, NodeId, UnixMillis};

/// Maximum number of join tokens that have not expired.
const MAX_JOIN_TOKENS: usize = 1000;

/// What is kept of a join token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    expires_at: UnixMillis,
    /// The node that it has admitted, and that node's public key.
    used_by: Option<(NodeId, Digest)>,
}

type AccessResult = Result<AccessReply, PdError>;

fn refused((code, detail): Refusal) -> PdError {
    PdError::Refused { code, detail }
}

impl Serving {
    pub(super) fn on_access_request(
        &mut self,
        request: AccessRequest,
        turn: &Turn<'_>,
    ) -> AccessResult {
        self.cluster()?;
        match request {
            AccessRequest::Get => {}
            AccessRequest::Poll { node, key, version } => {
                if let Some(key) = key {
                    self.put_node_key(node, key);
                }
                if version == Some(self.state.access.version) {
                    return Ok(AccessReply::Done);
                }
            }
            AccessRequest::Change(change, author) => {
                let access = &self.state.access;
                access.check_author(&author, turn.unix).map_err(refused)?;
                self.put_access(access.changed(change, turn.unix).map_err(refused)?);
            }
            AccessRequest::Publish(_) => return Ok(AccessReply::Done),
            AccessRequest::SetAuthority(authority) => {
                return Ok(self.set_authority(authority, turn.unix));
            }
            AccessRequest::AddJoinToken { token, expires_at, author } => {
                self.state.access.check_author(&author, turn.unix).map_err(refused)?;
                return self.add_join_token(token, expires_at, turn.unix);
            }
            AccessRequest::RevokeJoinTokens => {
                self.revoke_join_tokens();
                return Ok(AccessReply::Done);
            }
            AccessRequest::Enrol { token, key, node, identities } => {
                // Signing comes last, and would fail only after the node had become a member.
                if self.state.join_tokens.contains_key(&token) {
                    self.valid_authority(turn.unix)?;
                }
                let node = self.enrol(&token, &key.digest, (node, &identities), turn.unix)?;
                return self.certify(node, key);
            }
            AccessRequest::Renew { node, key } => return self.certify(node, key),
        }
        Ok(AccessReply::Access(self.state.access.clone()))
    }

    fn put_access(&mut self, access: Access) {
        self.writer.stage(put(ACCESS, &access));
        self.state.access = Arc::new(access);
    }

    /// Every node with a `ca.key` offers it at each start, so an older one must not replace a newer.
    /// Nor may one from the future, which nothing could replace.
    fn set_authority(&mut self, authority: Authority, now: UnixMillis) -> AccessReply {
        let known = self.state.authority.as_ref().map(|known| known.valid_from);
        if known < Some(authority.valid_from) && authority.valid_from <= now {
            self.writer.stage(put(AUTHORITY, &authority));
            self.state.authority = Some(authority);
            // Whoever stole the former key may have made some.
            self.revoke_join_tokens();
        }
        AccessReply::Done
    }

    fn revoke_join_tokens(&mut self) {
        self.state.join_tokens.clear();
        self.save_join_tokens();
    }

    fn authority(&self) -> Result<&Authority, PdError> {
        let detail = "this cluster was not created with `troupe init`, so it cannot issue certificates; a new \
             node needs one from your own authority, or none if the cluster does not use TLS";
        self.state.authority.as_ref().map_or_else(|| refuse(Code::OperatorConflict, detail), Ok)
    }

    fn valid_authority(&self, now: UnixMillis) -> Result<&Authority, PdError> {
        let authority = self.authority()?;
        time_left(authority, now)
            .map(|_| authority)
            .or_else(|why| refuse(Code::OperatorConflict, why))
    }

    fn add_join_token(
        &mut self,
        token: Digest,
        expires_at: UnixMillis,
        now: UnixMillis,
    ) -> AccessResult {
        let fingerprint = self.valid_authority(now)?.fingerprint.clone();
        let tokens = &mut self.state.join_tokens;
        tokens.retain(|_, token| token.expires_at > now);
        if tokens.len() >= MAX_JOIN_TOKENS && !tokens.contains_key(&token) {
            let detail = format!(
                "there are {MAX_JOIN_TOKENS} join tokens; revoke them, or wait until some expire"
            );
            return refuse(Code::OperatorConflict, detail);
        }
        tokens.entry(token).or_insert(JoinToken { expires_at, used_by: None });
        self.save_join_tokens();
        Ok(AccessReply::Fingerprint(fingerprint))
    }

    fn save_join_tokens(&mut self) {
        self.writer.stage(put(JOIN_TOKENS, &self.state.join_tokens));
    }

    /// Admits a node, and binds `token` to it in the same write.
    fn enrol(
        &mut self,
        token: &Digest,
        key: &Digest,
        (node, identities): (NodeInfo, &[u64]),
        now: UnixMillis,
    ) -> Result<NodeId, PdError> {
        let rejected = |why| {
            refuse(
                Code::Unauthenticated,
                format!("the join token {why}; get a new one with `troupe join-token`"),
            )
        };
        let Some(known) =
            self.state.join_tokens.get(token).filter(|it| it.expires_at > now).cloned()
        else {
            return rejected("is unknown, has expired or was revoked".to_owned());
        };
        if let Some((admitted, its_key)) = &known.used_by
            && (its_key != key
                || self.joining_node(&identities.iter().copied().collect())? != *admitted)
        {
            return rejected(format!("was already used by node {admitted}"));
        }
        self.check_not_revoked(key)?;
        let (node, _) = self.admit_node(node, identities)?;
        let used = JoinToken { used_by: Some((node, key.clone())), ..known };
        self.state.join_tokens.insert(token.clone(), used);
        self.save_join_tokens();
        self.put_node_key(node, key.clone());
        Ok(node)
    }

    fn check_not_revoked(&self, key: &Digest) -> Result<(), PdError> {
        if !self.state.access.revoked_keys.contains(key) {
            return Ok(());
        }
        refuse(
            Code::Unauthenticated,
            "node.key belongs to a removed node; delete it, and join with empty directories",
        )
    }

    fn certify(&self, node: NodeId, key: NodeKey) -> AccessResult {
        let authority = Box::new(self.authority()?.clone());
        self.check_not_revoked(&key.digest)?;
        if !self.is_member(node) {
            return refuse(Code::NotFound, format!("node {node} is not a member of the cluster"));
        }
        Ok(AccessReply::Unsigned {
            authority,
            node,
            key,
            lifetime: self.options.certificate_lifetime,
        })
    }

    fn is_member(&self, node: NodeId) -> bool {
        self.state
            .stores
            .values()
            .any(|store| store.node == node && store.state != StoreState::Removed)
    }

    fn put_node_key(&mut self, node: NodeId, key: Digest) {
        if self.state.node_keys.get(&node) != Some(&key) && self.is_member(node) {
            self.writer.stage(put(key_row(node), &(node, &key)));
            self.state.node_keys.insert(node, key);
        }
    }

    /// Revokes the key of `node` once its last Store is gone, unless another node uses the same key.
    pub(super) fn revoke_key_if_removed(&mut self, node: NodeId) {
        if self.is_member(node) {
            return;
        }
        let Some(key) = self.state.node_keys.remove(&node) else { return };
        self.writer.stage((key_row(node), None));
        if self.state.node_keys.values().all(|other| *other != key) {
            let mut access = Access::clone(&self.state.access);
            access.version += 1;
            access.revoked_keys.insert(key);
            self.put_access(access);
        }
    }
}
