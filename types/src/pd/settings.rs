//! Configuration keys that are set for the whole cluster.
use crate::ids::UnixMillis;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Number of changes to settings that PD remembers.
pub const MAX_SETTING_CHANGES: usize = 500;
/// Maximum size of all settings together, with their keys.
pub const MAX_SETTINGS_BYTES: usize = 8 << 10;

/// The cluster's settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// Increases with every change; 0 before the first.
    pub version: u64,
    /// By `section.key`, written as for `--set`.
    pub values: BTreeMap<String, String>,
}

/// A change to one setting. `None` means that the key is not set for the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingChange {
    /// Counts the cluster's changes, from 1.
    pub number: u64,
    pub at: UnixMillis,
    pub key: String,
    pub from: Option<String>,
    pub to: Option<String>,
}
