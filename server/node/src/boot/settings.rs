//! Applies the cluster's settings to this node: some while it runs, and all of them at its next start.
use super::tikv_ports::TikvPorts;
use super::{BootError, encryption, identity, options, seeds};
use crate::files::Saver;
use crate::logs;
use crate::node::{Node, ROOT};
use std::cell::RefCell;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;
use troupe_actors::client::background::settings::{self, WatcherParts};
use troupe_actors::runtime::supervision::ChildHandle;
use troupe_actors::transport::tls::{Tls, TlsError, authority};
use troupe_config::{Combined, Config, ConfigError, Finding, Layers, Origin, TikvApi};
use troupe_http_api::json::joining::JoinToken;
use troupe_storage::encryption::Encryption;
use troupe_types::pd::access::Authority;
use troupe_types::pd::settings::Settings;

const MAX_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The configuration that a node starts with.
#[derive(Clone)]
pub struct BootConfig {
    /// Includes the cluster's settings, as the node last saw them.
    pub config: Arc<Config>,
    pub(super) layers: Arc<Layers>,
    pub(super) tls: Option<Tls>,
    /// Set if `ca.key` lies beside the node's certificate.
    pub(super) authority: Option<Authority>,
    /// One for each data directory. Empty until they are unlocked.
    pub(super) keys: Vec<Encryption>,
    pub(super) token: Option<JoinToken>,
    /// The node may be a cluster of its own, even if another expects a member at its addresses.
    pub(crate) is_intended: bool,
    /// The node may create its cluster although it has `cluster.join`; see `founding.rs`.
    pub(crate) may_create: bool,
}

impl BootConfig {
    /// Combines the node's own `layers` with the settings in its data directory. With a join `token`,
    /// the node needs no valid certificate yet.
    ///
    /// # Errors
    /// Fails if the node's own configuration or its certificates are invalid.
    pub fn load(layers: Layers, token: Option<JoinToken>) -> Result<Self, ConfigError> {
        let own = layers.clone().load()?.config;
        own.validate_for_start()?;
        check_not_downgraded(&own)?;
        // The file is only a cache, so a node can start without it.
        let text = std::fs::read(settings_file(&own)).unwrap_or_default();
        let saved = serde_json::from_slice(&text).unwrap_or_default();
        Ok(Self {
            config: Arc::new(layers.combine(&saved)?.loaded.config),
            layers: Arc::new(layers),
            tls: certificates(&own).or_else(|error| token.as_ref().map(|_| None).ok_or(error))?,
            authority: own_authority(&own)?,
            keys: Vec::new(),
            token,
            is_intended: true,
            may_create: false,
        })
    }

    /// Recognises a certificate for another machine, which may have come with a copy of a data directory.
    pub(super) fn explain(&self, error: BootError) -> BootError {
        let (BootError::Listen { address, source }, Some(tls)) = (&error, &self.tls) else {
            return error;
        };
        if source.kind() != ErrorKind::AddrNotAvailable || !tls.certificate().names(address) {
            return error;
        }
        if !self.may_be_member() {
            return BootError::ForeignCertificate { hosts: tls.certificate().key.hosts.join(", ") };
        }
        let why = format!(
            "its node runs at {address}, which is not an address of this machine; never start a copy of a data \
             directory, and to move a node, give it a certificate that names both hosts"
        );
        BootError::WrongHost { why }
    }

    /// Returns the pause between two polls of PD.
    pub(super) fn poll_interval(&self) -> Duration {
        (self.config.raft.tick * 5).min(MAX_POLL_INTERVAL)
    }

    /// Returns the URL of the node whose JSON API is at `address`. All nodes use TLS, or none.
    pub(super) fn url(&self, address: &str) -> String {
        format!("{}://{address}", if self.tls.is_some() { "https" } else { "http" })
    }

    /// Adds the cluster's settings if the node has no copy of them. A new node waits for them. A member
    /// does not, because the cluster may need it for a quorum.
    pub(super) async fn fetch_if_missing(self) -> Result<Self, BootError> {
        let join = &self.config.cluster.join;
        if join.is_empty() || self.may_create || settings_file(&self.config).exists() {
            return Ok(self);
        }
        let ask = || seeds::ask(&self, join, "/v1/config");
        let list = match self.may_be_member() {
            true => ask().await.unwrap_or_default(),
            false => seeds::wait_for("the settings", join, ask).await?,
        };
        let text = |value: &serde_json::Value| value.as_str().map(str::to_owned);
        let items = list["items"].as_array().into_iter().flatten();
        let values =
            items.filter_map(|it| text(&it["key"]).zip(text(&it["cluster_value"]))).collect();
        let Ok(Combined { loaded, .. }) = self.layers.combine(&values) else { return Ok(self) };
        Ok(Self { config: Arc::new(loaded.config), ..self })
    }

    pub(super) fn may_be_member(&self) -> bool {
        self.config.node.data.iter().any(|it| identity::may_have_served(it).unwrap_or(true))
    }

    /// Warns if the node's own configuration asks for a version other than the cluster's `api`.
    fn warn_of_ignored_api(&self, api: TikvApi) {
        let Ok(own) = Layers::clone(&self.layers).load() else { return };
        if own.origin(TikvApi::KEY) != Origin::Default && own.config.cluster.tikv_api != api {
            tracing::warn!(
                "ignoring this node's cluster.tikv-api: the cluster uses {}; remove the node's value, or change the cluster's with `troupe ctl config set`",
                api.name()
            );
        }
    }
}

/// Loads and checks the node's certificates, if it has any.
pub(crate) fn certificates(config: &Config) -> Result<Option<Tls>, ConfigError> {
    let Some(folder) = &config.node.certs else { return Ok(None) };
    let tls =
        Tls::load(folder.as_ref(), &[config.node.reachable_grpc(), config.node.reachable_http()]);
    tls.map(Some).map_err(invalid_certs)
}

/// Otherwise, forgetting `--certs` once would open the data to every local process.
fn check_not_downgraded(config: &Config) -> Result<(), ConfigError> {
    // Every node that uses TLS writes this file.
    let mark = config.node.data.first().map(|data| super::access::revoked_file(data));
    let Some(mark) = mark.filter(|mark| config.node.certs.is_none() && mark.exists()) else {
        return Ok(());
    };
    let problem = format!(
        "this node has run with TLS; pass --certs, or delete {} if the whole cluster is to run without",
        mark.display()
    );
    Err(ConfigError::Invalid(vec![Finding { key: "node.certs", problem }]))
}

fn own_authority(config: &Config) -> Result<Option<Authority>, ConfigError> {
    let folder = config.node.certs.as_ref().map(Path::new).filter(|it| it.join("ca.key").exists());
    let folder = folder.filter(|it| !encryption::is_locked(&it.join("ca.key")));
    folder.map(authority::read).transpose().map_err(invalid_certs)
}

fn invalid_certs(error: TlsError) -> ConfigError {
    let mut problem = error.to_string();
    if problem.ends_with("has expired") {
        problem = format!("{problem}; {}", crate::certs::HOW_TO_REPLACE);
    }
    ConfigError::Invalid(vec![Finding { key: "node.certs", problem }])
}

fn settings_file(config: &Config) -> PathBuf {
    config.node.data.first().map(|folder| folder.join("settings.json")).unwrap_or_default()
}

/// Starts the actor that keeps `node` and its `ports` up to date.
pub(super) fn watch(boot: BootConfig, node: &Node, ports: Weak<RefCell<TikvPorts>>) -> ChildHandle {
    let interval = boot.poll_interval();
    let (pd, stores, applied) = (node.pd.clone(), node.stores.clone(), RefCell::new(None));
    let saver = Saver::start(settings_file(&boot.config));
    let apply = move |Settings { values, .. }| {
        let Some(ports) = ports.upgrade() else { return };
        ports.borrow_mut().retry();
        if applied.replace(Some(values.clone())).as_ref() == Some(&values) {
            return;
        }
        saver.save(&values);
        let Ok(Combined { loaded, ignored }) = boot.layers.combine(&values) else { return };
        for (key, why) in ignored {
            tracing::warn!(key, why, "ignoring a setting of the cluster");
        }
        let config = boot.config.with_online_values(&loaded.config);
        pd.configure(options::pd(&config));
        stores.iter().for_each(|store| store.split_check.configure(options::split(&config)));
        ports.borrow_mut().configure(&config.cluster);
        boot.warn_of_ignored_api(config.cluster.tikv_api);
        logs::set_level(&config.log.level);
    };
    let (env, pd) = (node.env.clone(), node.pd_client.clone());
    settings::start(WatcherParts { env, pd, interval, apply: Rc::new(apply) }, ROOT)
}
