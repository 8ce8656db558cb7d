//! Settings for the whole cluster: which keys allow them, and how they combine with a node's own.
use crate::error::ConfigError;
use crate::file::{is_known, unknown_key};
use crate::layers::{Layers, Loaded, Origin};
use crate::sections::Config;
use std::collections::BTreeMap;

/// What changing a key for the whole cluster does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// It takes effect on running nodes.
    Online,
    /// It takes effect on each node when that node restarts.
    Restart,
    /// The key cannot be set for the cluster.
    Node,
}

impl Scope {
    /// Returns the scope of the known key `section.key`.
    #[must_use]
    pub fn of(key: &str) -> Self {
        match key.split_once('.').unwrap_or_default() {
            ("schedule", _)
            | ("cluster", "replicas" | "pd-replicas" | "tikv-api" | "tikv-listeners")
            | ("pd", "operator-timeout" | "certificate-lifetime")
            | ("log", "level") => Self::Online,
            ("regions", name) if name != "check-interval" => Self::Online,
            // Leases are safe only if all nodes agree on these, which a rolling restart would break.
            ("raft", "tick" | "heartbeat-ticks" | "election-ticks" | "lease" | "support")
            | ("gc", "safe-point-trust")
            | ("jobs", "directory")
            | ("node" | "cluster" | "encryption", _) => Self::Node,
            _ => Self::Restart,
        }
    }
}

impl Config {
    /// Returns this configuration with the [`Scope::Online`] values of `new`.
    #[must_use]
    pub fn with_online_values(&self, new: &Self) -> Self {
        let mut config = self.clone();
        config.schedule = new.schedule.clone();
        config.regions = new.regions.clone();
        config.regions.check_interval = self.regions.check_interval;
        config.cluster.replicas = new.cluster.replicas;
        config.cluster.pd_replicas = new.cluster.pd_replicas;
        config.cluster.tikv_api = new.cluster.tikv_api;
        config.cluster.tikv_listeners.clone_from(&new.cluster.tikv_listeners);
        config.pd.operator_timeout = new.pd.operator_timeout;
        config.pd.certificate_lifetime = new.pd.certificate_lifetime;
        config.log.level.clone_from(&new.log.level);
        config
    }
}

/// A node's configuration, including the cluster's settings.
#[derive(Clone, Debug)]
pub struct Combined {
    pub loaded: Loaded,
    /// The settings that this node cannot use, each with the reason.
    pub ignored: BTreeMap<String, String>,
}

impl Layers {
    /// Checks that `settings` would give a valid configuration on a node like this one, even if its
    /// flags did not override them.
    ///
    /// # Errors
    /// The first invalid setting, or all violated rules.
    pub fn check_settings(&self, settings: &BTreeMap<String, String>) -> Result<(), ConfigError> {
        self.check_changes(settings, |_| true)
    }

    /// Like [`Self::check_settings`], but only a key that `is_changed` must have flawless names.
    ///
    /// # Errors
    /// The first invalid setting, or all violated rules.
    pub fn check_changes(
        &self,
        settings: &BTreeMap<String, String>,
        is_changed: impl Fn(&str) -> bool,
    ) -> Result<(), ConfigError> {
        let config = self.overridable().with_settings(settings.iter())?.config;
        config.validate_with(|key| settings.contains_key(key) && is_changed(key))
    }

    /// Adds the cluster's `settings`. A node must run whatever they are, so it leaves out those that it
    /// does not know or that conflict with its own values.
    ///
    /// # Errors
    /// Fails if the node's own configuration is invalid.
    pub fn combine(&self, settings: &BTreeMap<String, String>) -> Result<Combined, ConfigError> {
        let mut ignored = BTreeMap::new();
        if let Ok(loaded) = self.with_settings(settings.iter()) {
            return Ok(Combined { loaded, ignored });
        }
        let (mut loaded, mut usable) = (self.with_settings([])?, Vec::new());
        // One setting may be valid only together with a later one.
        loop {
            let before = usable.len();
            ignored.clear();
            for setting in settings.iter().filter(|it| !usable.contains(it)).collect::<Vec<_>>() {
                match self.with_settings(usable.iter().copied().chain([setting])) {
                    Ok(with_it) => {
                        loaded = with_it;
                        usable.push(setting);
                    }
                    Err(error) => _ = ignored.insert(setting.0.clone(), error.to_string()),
                }
            }
            if usable.len() == before {
                return Ok(Combined { loaded, ignored });
            }
        }
    }

    fn with_settings<'a>(
        &self,
        settings: impl IntoIterator<Item = (&'a String, &'a String)>,
    ) -> Result<Loaded, ConfigError> {
        let mut layers = self.clone();
        settings.into_iter().try_for_each(|(key, text)| layers.cluster(key, text))?;
        let loaded = layers.load()?;
        loaded.config.validate_for_start()?;
        Ok(loaded)
    }
}

/// Checks that `key` exists.
///
/// # Errors
/// [`ConfigError::UnknownKeys`], with a suggestion.
pub fn check_key(key: &str) -> Result<(), ConfigError> {
    let unknown = || ConfigError::UnknownKeys(vec![unknown_key(Origin::Cluster.to_string(), key)]);
    is_known(key).then_some(()).ok_or_else(unknown)
}

#[cfg(test)]
mod tests;
