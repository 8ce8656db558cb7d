//! What a backup of a whole cluster holds besides keys.
//!
//! A restore only adds definitions. If the cluster has another one with the same name, that stays,
//! and the job's [`Report`] says so. Only a conflict of keyspaces fails a restore of rows.
//!
//! | file | subject |
//! |---|---|
//! | `record` | reading a cluster's definitions into a backup, and finding them there |
//! | `restore` | adding them to a cluster |
//! | `users` | pure: which users, roles and tokens may be added |
mod record;
mod restore;
mod users;

pub(crate) use record::Recorder;

use crate::Result;
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use troupe_actors::client::kv_service::{CallOptions, ModuleInfo};
use troupe_types::ClusterId;
use troupe_types::access::{Access, Author};
use troupe_types::pd::KeepTogether;
use troupe_types::pd::indexes::IndexDefinition;
use troupe_types::pd::rules::PlacementRule;

/// The settings that decide how TiKV's clients see the keys, and what rules may say. All others
/// describe the machines rather than the data.
const SETTINGS: [&str; 3] = [TIKV_API, TIKV_LISTENERS, LOCATION_LABELS];
const TIKV_API: &str = "cluster.tikv-api";
const TIKV_LISTENERS: &str = "cluster.tikv-listeners";
const LOCATION_LABELS: &str = "schedule.location-labels";

/// The keys and values that PD's API keeps in etcd, by the keyspace of their port.
pub type Records = BTreeMap<u32, BTreeMap<String, Bytes>>;

/// The port to the definitions that the gateway for TiKV's clients keeps, such as keyspaces.
pub trait Registry: Send + Sync {
    /// Returns the work that other programs have recorded there.
    fn foreign_jobs<'a>(
        &'a self,
        _options: &'a CallOptions,
    ) -> LocalBoxFuture<'a, Result<Vec<crate::ForeignJob>>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Returns the records that a backup should hold.
    fn export<'a>(&'a self, options: &'a CallOptions) -> LocalBoxFuture<'a, Result<Records>>;

    /// Adds the keyspaces in `records` that the cluster lacks, unless it uses the name or id of any
    /// for another keyspace. Returns the names of those that conflict. Safe to repeat.
    fn import_keyspaces<'a>(
        &'a self,
        records: &'a Records,
        options: &'a CallOptions,
    ) -> LocalBoxFuture<'a, Result<Vec<String>>>;

    /// Adds the `records` that the cluster lacks, and returns the keys of those that conflict with
    /// its own. Safe to repeat.
    fn import<'a>(
        &'a self,
        records: &'a Records,
        options: &'a CallOptions,
    ) -> LocalBoxFuture<'a, Result<Vec<String>>>;
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Definitions {
    cluster: ClusterId,
    settings: BTreeMap<String, String>,
    rules: Vec<PlacementRule>,
    keep_together: Vec<KeepTogether>,
    indexes: Vec<IndexDefinition>,
    modules: Vec<(ModuleInfo, Bytes)>,
    access: Access,
    records: Records,
}

/// What a job for all keys does with definitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Takeover {
    /// Copy only keys and values.
    pub is_data_only: bool,
    /// Restore no keys, so that the cluster need not be empty.
    pub is_definitions_only: bool,
    /// Restore users even if the backup is not encrypted, and so could have been forged.
    pub with_users: bool,
    /// Who has asked for the job. PD adds users only while they are an administrator.
    pub author: Author,
}

impl Takeover {
    /// Copies no definitions.
    pub const DATA_ONLY: Self = Self {
        is_data_only: true,
        is_definitions_only: false,
        with_users: false,
        author: Author::Trusted,
    };
}

/// What a restore has done with the definitions in its backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// How many of each kind the cluster now has.
    pub restored: BTreeMap<String, u64>,
    /// The first hundred that were left out, each with the reason.
    pub skipped: Vec<String>,
}

impl Report {
    fn count(&mut self, kind: &str, count: usize) {
        if count > 0 {
            *self.restored.entry(kind.to_owned()).or_default() += count as u64;
        }
    }

    fn skip(&mut self, what: &str, why: &str) {
        const MAX_SKIPPED: usize = 100;
        // The names come from a file, and end up in an administrator's terminal.
        let line = format!("{what:.200}: {why:.300}").replace(char::is_control, " ");
        match self.skipped.len() {
            ..MAX_SKIPPED => self.skipped.push(line),
            MAX_SKIPPED => self.skipped.push("and more".to_owned()),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
