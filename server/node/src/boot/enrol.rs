//! Exchanges a join token for a certificate. The node then joins like one that already had it.
//!
//! The order of the writes matters: `tests/simulated/joining.rs` shows what goes wrong otherwise.
use super::{BootConfig, BootError, identity, seeds, settings};
use crate::certs;
use crate::files;
use std::path::Path;
use troupe_actors::transport::tls::{Certificate, authority, pinned_config};
use troupe_http_api::json::joining::{JoinBody, JoinToken, JoinedOut};
use troupe_types::NodeId;

impl BootConfig {
    /// Gets a certificate if the node has a join token, but no certificate that it can use.
    pub(super) async fn enrol_if_needed(self) -> Result<Self, BootError> {
        let (Some(token), Some(folder), None) = (&self.token, &self.config.node.certs, &self.tls)
        else {
            return Ok(self);
        };
        let folder = Path::new(folder);
        let failed = |source| BootError::Folder { folder: folder.to_owned(), source };
        let is_trusted = trusts(folder, token);
        let (identities, is_member) = identity::before_opening(&self.config.node.data)?;
        if is_member && !is_trusted {
            let detail = "this node's data belongs to another cluster than the token, or its ca.crt \
                is missing; use an empty data directory, or restore ca.crt";
            return Err(BootError::JoinRejected { detail: detail.to_owned() });
        }
        let public_key = certs::key(folder, "node").map_err(failed)?;
        let node = identity::node_info(&self.config, NodeId(0));
        let body = JoinBody {
            secret: token.secret.clone(),
            public_key: hex::encode(public_key),
            http: node.http_address,
            grpc: node.grpc_address,
            version: node.version,
            identities: identities.iter().map(u64::to_string).collect(),
        };
        let joined = self.ask_for_certificate(token, &body).await?;
        if !is_trusted {
            files::replace(&folder.join("ca.crt"), joined.authority.as_bytes()).map_err(failed)?;
        }
        files::replace(&folder.join("node.crt"), joined.certificate.as_bytes()).map_err(failed)?;
        tracing::info!(node = joined.node, "the cluster has issued this node's certificate");
        let tls = settings::certificates(&self.config)
            .map_err(|error| BootError::Untrusted { why: format!("the token: {error}") })?;
        Ok(Self { tls, ..self })
    }

    async fn ask_for_certificate(
        &self,
        token: &JoinToken,
        body: &JoinBody,
    ) -> Result<JoinedOut, BootError> {
        let (join, tls) = (&self.config.cluster.join, pinned_config(token.fingerprint.clone()));
        let post = |client: &reqwest::Client, base: &str| {
            client.post(format!("{base}/v1/join")).json(body)
        };
        seeds::wait_for("a certificate", join, || seeds::send(join, Some(tls.clone()), post)).await
    }
}

/// Returns whether `ca.crt` holds the authority that `token` names.
fn trusts(folder: &Path, token: &JoinToken) -> bool {
    let text = std::fs::read_to_string(folder.join("ca.crt")).unwrap_or_default();
    let mut all =
        authority::each_certificate(&text).filter_map(|pem| Certificate::from_pem(pem.as_bytes()));
    all.any(|certificate| certificate.fingerprint() == token.fingerprint)
}
