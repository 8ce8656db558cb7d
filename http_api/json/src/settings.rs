//! Bodies that describe and change the configuration.
use crate::error::Problem;
use crate::strict::shortened;
use crate::txn::when::WallTime;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use troupe_types::pd::settings::SettingChange;
use troupe_types::plain_json::PlainJson;
use utoipa::ToSchema;

/// Changes to the cluster's settings. They take effect together or not at all.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SettingsBody {
    /// New values by `section.key`. Null unsets a key, so that each node uses its own value. Keys that
    /// are not listed stay as they are.
    #[schema(value_type = Object)]
    pub settings: BTreeMap<String, PlainJson>,
    /// Only if the settings still have this `revision`.
    pub revision: Option<u64>,
}

impl SettingsBody {
    /// Returns the new values, written as for `--set`.
    ///
    /// # Errors
    /// `BAD_PARAMETER`.
    pub fn changes(self) -> Result<BTreeMap<String, Option<String>>, Problem> {
        let scalar = |key: &str, value: Value| match value {
            Value::String(text) => Ok(text),
            Value::Bool(_) | Value::Number(_) => Ok(value.to_string()),
            Value::Null | Value::Array(_) | Value::Object(_) => {
                let detail = format!(
                    "`{}` must be a string, a number, a boolean or a list of them",
                    shortened(key)
                );
                Err(Problem::bad_parameter("settings", detail))
            }
        };
        let change = |(key, PlainJson(value)): (String, PlainJson)| {
            let text = match value {
                Value::Null => return Ok((key, None)),
                Value::Array(items) => items
                    .into_iter()
                    .map(|item| scalar(&key, item))
                    .collect::<Result<Vec<_>, _>>()?
                    .join(","),
                other => scalar(&key, other)?,
            };
            Ok((key, Some(text)))
        };
        self.settings.into_iter().map(change).collect()
    }
}

/// One key of the configuration, on the node that responds.
#[derive(Debug, Serialize, ToSchema)]
pub struct SettingOut {
    /// `section.key`.
    pub key: String,
    /// The value on this node; null if the key is not set. If `needs_restart`, it is not yet in effect.
    pub value: Value,
    /// Where the value comes from. Flags override the environment, which overrides `cluster`, which
    /// overrides the file, which overrides `default`.
    pub source: String,
    /// The value that is set for the whole cluster, if any.
    pub cluster_value: Option<String>,
    /// When a value for the cluster takes effect: `online` (within seconds) or `restart`. `node` means
    /// that the key can only be set on each node.
    pub scope: &'static str,
    /// Whether this node runs with another value until it restarts.
    pub needs_restart: bool,
    /// Why this node does not use `cluster_value`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ignored: Option<String>,
    /// What the key means.
    pub about: String,
}

/// Keys of the configuration.
#[derive(Debug, Serialize, ToSchema)]
pub struct SettingsOut {
    /// Increases with every change to the cluster's settings.
    pub revision: u64,
    pub items: Vec<SettingOut>,
}

/// A change to one of the cluster's settings.
#[derive(Debug, Serialize, ToSchema)]
pub struct SettingChangeOut {
    /// Counts the changes, from 1.
    pub number: u64,
    #[schema(value_type = String, format = DateTime)]
    pub at: WallTime,
    pub key: String,
    /// Null if the key was not set for the cluster.
    pub from: Option<String>,
    /// Null if the key was unset.
    pub to: Option<String>,
}

impl From<SettingChange> for SettingChangeOut {
    fn from(SettingChange { number, at, key, from, to }: SettingChange) -> Self {
        Self { number, at: WallTime(at), key, from, to }
    }
}

/// Recent changes to the cluster's settings.
#[derive(Debug, Serialize, ToSchema)]
pub struct SettingChangesOut {
    /// Newest first.
    pub items: Vec<SettingChangeOut>,
}
