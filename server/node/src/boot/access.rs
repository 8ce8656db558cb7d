//! Keeps a node's copy of the users up to date, and renews its certificate.
use crate::files;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use troupe_actors::client::access::SharedAccess;
use troupe_actors::node::PdCaller;
use troupe_actors::runtime::env::Env;
use troupe_actors::transport::Tls;
use troupe_actors::transport::tls::authority;
use troupe_types::access::Digest;
use troupe_types::pd::access::{AccessReply, AccessRequest, Authority};
use troupe_types::pd::{PdError, PdReply};
use troupe_types::{Code, NodeId};

const PD_TIMEOUT: Duration = Duration::from_secs(5);
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const RENEWAL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const MAX_RENEWAL_BACKOFF: Duration = Duration::from_secs(3600);

/// What both tasks need.
#[derive(Clone)]
pub(super) struct AccessTasks {
    pub env: Env,
    pub pd: Arc<dyn PdCaller>,
    pub node: NodeId,
    pub access: SharedAccess,
    pub tls: Option<Tls>,
}

pub(super) fn revoked_file(data: &std::path::Path) -> PathBuf {
    data.join("revoked.json")
}

/// Refuses removed nodes from the start, when PD may not have a leader yet.
pub(super) fn restore_revoked(tls: &Tls, data: &std::path::Path) {
    let text = std::fs::read(revoked_file(data)).unwrap_or_default();
    tls.revoke(&serde_json::from_slice::<BTreeSet<Digest>>(&text).unwrap_or_default());
}

impl AccessTasks {
    /// Starts the tasks. `authority` is set on a node that holds the authority's key.
    pub(super) fn start(
        self,
        authority: Option<Authority>,
        data: &std::path::Path,
        interval: Duration,
    ) {
        let spawner = self.env.spawner.clone();
        let saver = self.tls.is_some().then(|| files::Saver::start(revoked_file(data)));
        if let Some(tls) = self.tls.clone() {
            spawner.spawn_local(Box::pin(self.clone().keep_renewing(tls.clone())));
            let dates = move || {
                let certificate = tls.certificate();
                (certificate.valid_from, certificate.valid_until)
            };
            self.env.observer.certificate.get_or_init(|| Box::new(dates));
        }
        spawner.spawn_local(Box::pin(async move {
            // The node is not ready before its first poll, so by then join tokens can be created.
            if let Some(authority) = authority {
                self.offer(authority).await;
            }
            self.keep_polling(saver, interval).await;
        }));
    }

    async fn offer(&self, authority: Authority) {
        if !authority::is_from_init(&authority) {
            return tracing::warn!(
                "ignoring ca.key, which is not from `troupe init`; remove it from this node's directory"
            );
        }
        loop {
            match self.ask(AccessRequest::SetAuthority(authority.clone())).await {
                Ok(_) => return,
                Err(PdError::Refused { code: Code::Forbidden, detail }) => {
                    return tracing::warn!(why = detail, "PD did not accept this node's ca.key");
                }
                Err(_) => self.env.spawner.sleep(INITIAL_BACKOFF).await,
            }
        }
    }

    async fn ask(&self, request: AccessRequest) -> Result<AccessReply, PdError> {
        match self.pd.call(request.into(), self.env.now().after(PD_TIMEOUT)).await? {
            PdReply::Access(reply) => Ok(reply),
            _ => Err(PdError::Unavailable { why: "its reply was unexpected".to_owned() }),
        }
    }

    async fn keep_polling(&self, saver: Option<files::Saver>, interval: Duration) {
        let (mut applied, mut pause) = (None, INITIAL_BACKOFF);
        loop {
            let version = self.access.load().map(|access| access.version);
            let key = self.tls.as_ref().map(|tls| tls.certificate().key.digest.clone());
            if let Ok(AccessReply::Access(access)) =
                self.ask(AccessRequest::Poll { node: self.node, key, version }).await
            {
                self.access.update(access, version);
            }
            let current = self.access.load();
            if let (Some(access), Some(tls), Some(saver)) = (&current, &self.tls, &saver)
                && applied.as_ref() != Some(&access.revoked_keys)
            {
                applied = Some(access.revoked_keys.clone());
                tls.revoke(&access.revoked_keys);
                saver.save(&access.revoked_keys);
            }
            pause = if current.is_some() { interval } else { (pause * 2).min(interval) };
            self.env.spawner.sleep(pause).await;
        }
    }

    async fn keep_renewing(self, tls: Tls) {
        let mut pause = RENEWAL_CHECK_INTERVAL;
        loop {
            self.env.spawner.sleep(pause).await;
            let (certificate, now) = (tls.certificate(), self.env.clock.unix());
            if now < authority::renewal_time(&certificate) {
                pause = RENEWAL_CHECK_INTERVAL;
                continue;
            }
            let left =
                Duration::from_millis(certificate.valid_until.get().saturating_sub(now.get()));
            if let Err(why) = self.renew(&tls).await {
                tracing::warn!(
                    why,
                    days_left = left.as_secs() / (24 * 3600),
                    "cannot renew this node's certificate"
                );
            }
            pause = (pause * 2).min(left / 10).clamp(RENEWAL_CHECK_INTERVAL, MAX_RENEWAL_BACKOFF);
        }
    }

    /// Keeps the key, so that only one file changes.
    async fn renew(&self, tls: &Tls) -> Result<(), String> {
        let request = AccessRequest::Renew { node: self.node, key: tls.certificate().key.clone() };
        let chain = match self.ask(request).await {
            Ok(AccessReply::Certificate { chain, .. }) => chain,
            // The cluster has no authority, so its operator replaces the files.
            Ok(_) | Err(PdError::Refused { code: Code::OperatorConflict, .. }) => return Ok(()),
            Err(error) => return Err(error.to_string()),
        };
        let tls = tls.clone();
        let install = move || {
            tls.check_replacement(&chain).map_err(|error| format!("the new {error}"))?;
            let path = tls.folder().join("node.crt");
            files::replace(&path, chain.as_bytes())
                .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
            tls.reload().map_err(|error| error.to_string())?;
            tracing::info!("renewed this node's certificate");
            Ok(())
        };
        tokio::task::spawn_blocking(install).await.map_err(|error| error.to_string())?
    }
}
