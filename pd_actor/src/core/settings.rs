//! Stores the settings for the whole cluster, and their history.
//!
//! PD does not interpret them: each node fetches and applies them, PD's own node included. The
//! exception is the numbers of replicas, which are part of the cluster's row.
use super::Turn;
use super::rows::{SETTINGS, change_key, put};
use super::serving::{Serving, check_limit, refuse};
use std::collections::BTreeMap;
use troupe_types::pd::PdError;
use troupe_types::pd::rules::MAX_RULE_REPLICAS;
use troupe_types::pd::settings::{
    MAX_SETTING_CHANGES, MAX_SETTINGS_BYTES, SettingChange, Settings,
};
use troupe_types::{Code, codec};

const REPLICAS: &str = "cluster.replicas";
const PD_REPLICAS: &str = "cluster.pd-replicas";
/// Maximum length of a value, which the history holds twice.
const MAX_VALUE_BYTES: usize = 512;

fn replicas(settings: &Settings, key: &str) -> Result<u32, PdError> {
    let count = settings.values.get(key).and_then(|text| text.parse().ok());
    match count.filter(|count| (1..=MAX_RULE_REPLICAS).contains(count)) {
        Some(count) => Ok(count),
        None => refuse(Code::BadParameter, format!("{key} must be a number from 1 to 7")),
    }
}

impl Serving {
    pub(super) fn settings(&self) -> Result<Settings, PdError> {
        let (cluster, mut settings) = (self.cluster()?, self.state.settings.clone());
        settings.values.insert(REPLICAS.to_owned(), cluster.replicas.to_string());
        settings.values.insert(PD_REPLICAS.to_owned(), cluster.pd_replicas.to_string());
        Ok(settings)
    }

    pub(super) fn on_change_settings(
        &mut self,
        version: u64,
        mut changes: BTreeMap<String, Option<String>>,
        turn: &mut Turn<'_>,
    ) -> Result<Settings, PdError> {
        let before = self.settings()?;
        changes.retain(|key, value| before.values.get(key) != value.as_ref());
        if changes.is_empty() {
            return Ok(before);
        }
        if version != before.version {
            return refuse(Code::WriteConflict, "someone else has changed the settings; try again");
        }
        let mut after = Settings { version: version + 1, ..before.clone() };
        for (key, value) in changes.clone() {
            match value {
                Some(value) => after.values.insert(key, value),
                // Each node would fall back to its own value, but all must agree on these.
                None if key.starts_with("cluster.") => {
                    return refuse(Code::BadParameter, format!("{key} cannot be unset"));
                }
                None => after.values.remove(&key),
            };
        }
        let is_long = after.values.values().any(|value| value.len() > MAX_VALUE_BYTES);
        if is_long || codec::encoded_bytes(&after) > MAX_SETTINGS_BYTES {
            let detail = format!(
                "a setting may have at most {MAX_VALUE_BYTES} bytes, and all together {MAX_SETTINGS_BYTES}"
            );
            return refuse(Code::TooLarge, detail);
        }
        let mut cluster = self.cluster()?.clone();
        cluster.replicas = replicas(&after, REPLICAS)?;
        cluster.pd_replicas = replicas(&after, PD_REPLICAS)?;
        self.put_cluster(cluster);
        self.put_settings(after.clone());
        for (key, to) in changes {
            turn.note(format!("set {key} to {}", to.as_deref().unwrap_or("each node's own value")));
            self.record_change(before.values.get(&key).cloned(), key, to, turn);
        }
        Ok(after)
    }

    pub(super) fn put_settings(&mut self, settings: Settings) {
        self.writer.stage(put(SETTINGS, &settings));
        self.state.settings = settings;
    }

    fn record_change(
        &mut self,
        from: Option<String>,
        key: String,
        to: Option<String>,
        turn: &Turn<'_>,
    ) {
        let changes = &mut self.state.setting_changes;
        let number = changes.last_key_value().map_or(1, |(last, _)| last + 1);
        let change = SettingChange { number, at: turn.unix, key, from, to };
        self.writer.stage(put(change_key(number), &change));
        changes.insert(number, change);
        if changes.len() > MAX_SETTING_CHANGES
            && let Some((oldest, _)) = changes.pop_first()
        {
            self.writer.stage((change_key(oldest), None));
        }
    }

    pub(super) fn setting_changes(&self, limit: u32) -> Result<Vec<SettingChange>, PdError> {
        let limit = check_limit(limit, MAX_SETTING_CHANGES)?;
        Ok(self.state.setting_changes.values().rev().take(limit).cloned().collect())
    }
}
