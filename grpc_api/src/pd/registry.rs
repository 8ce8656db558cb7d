//! Gives Troupe's backups the definitions that PD's API keeps in etcd.
use super::keyspaces::{DETAILS, IDS};
use super::labels;
use super::records::text;
use crate::etcd::{Direct, Draft, foreign_jobs};
use crate::view::View;
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use tonic::Status;
use troupe_actors::client::kv_service::{CallOptions, KvService, ServiceError};
use troupe_config::{TikvApi, TikvListener};
use troupe_jobs::{ForeignJob, Records, Registry};
use troupe_types::pd::PdReply;
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest};
use troupe_types::{Code, NodeId};

/// All other keys describe running clients or this cluster's timestamps, and would mislead another.
const PREFIXES: [&str; 7] = [
    IDS,
    DETAILS,
    "/pd/region_label/",
    "/pd/rule_group/",
    "/pd/affinity_groups/",
    "resource_group/",
    "/global/config/",
];
const TIDB: View = View { api: TikvListener::Tidb.api(), keyspace: TikvListener::Tidb.keyspace() };
/// Well within the lookups that one draft may make.
const RECORDS_PER_CHANGE: usize = 128;

type Record<'a> = (&'a String, &'a Bytes);

/// The keyspaces, label rules and groups of all ports.
pub struct PdRegistry {
    pub service: KvService,
    pub node: NodeId,
}

fn is_definition(key: &str) -> bool {
    PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

fn service_error(status: Status) -> ServiceError {
    let code = match status.code() {
        tonic::Code::InvalidArgument => Code::BadParameter,
        tonic::Code::ResourceExhausted => Code::TooLarge,
        tonic::Code::DataLoss => Code::Corruption,
        _ => Code::TxnOutcomeUnknown,
    };
    ServiceError::new(code, status.message())
}

/// Returns the `saved` records that are missing and may be added, and the keys of those that conflict.
fn compare<'a>(
    draft: &Draft<'_>,
    saved: &'a BTreeMap<String, Bytes>,
) -> Result<(Vec<Record<'a>>, BTreeSet<String>), Status> {
    let mut own = BTreeMap::new();
    for prefix in PREFIXES {
        own.extend(draft.list(prefix)?.into_iter().map(|it| (text(&it.key), it.value)));
    }
    let used_ids =
        BTreeSet::from_iter(own.iter().filter(|it| it.0.starts_with(IDS)).map(|it| it.1));
    let mut conflicts = BTreeSet::new();
    for (key, value) in saved.iter().filter(|it| own.get(it.0) != Some(it.1)) {
        if key.starts_with(IDS) && (own.contains_key(key) || used_ids.contains(value)) {
            conflicts.extend([key.clone(), format!("{DETAILS}{}", text(value))]);
        } else if own.contains_key(key) || !is_definition(key) {
            conflicts.insert(key.clone());
        }
    }
    let missing = saved.iter().filter(|it| !own.contains_key(it.0) && !conflicts.contains(it.0));
    Ok((missing.collect(), conflicts))
}

fn add_some(draft: &mut Draft<'_>, missing: &[Record<'_>]) -> Result<(), Status> {
    let mut some = missing.iter().take(RECORDS_PER_CHANGE);
    some.try_for_each(|(key, value)| draft.set(key, Bytes::clone(value)))
}

impl PdRegistry {
    /// Asks PD, because the restore may have just changed the API version.
    async fn main_view(&self, options: &CallOptions) -> Result<View, ServiceError> {
        let settings =
            match self.service.pd(ScheduleRequest::Settings.into(), options.deadline).await? {
                PdReply::Schedule(ScheduleReply::Settings(settings)) => settings,
                other => return Err(ServiceError::unexpected(&other)),
            };
        let is_set =
            |api: &TikvApi| settings.values.get(TikvApi::KEY).is_some_and(|it| it == api.name());
        let api = [TikvApi::V1Raw, TikvApi::V1Txn].into_iter().find(is_set).unwrap_or(TikvApi::V2);
        Ok(View { api, keyspace: 0 })
    }
}

impl Registry for PdRegistry {
    fn foreign_jobs<'a>(
        &'a self,
        options: &'a CallOptions,
    ) -> LocalBoxFuture<'a, Result<Vec<ForeignJob>, ServiceError>> {
        Box::pin(async move {
            let found = foreign_jobs(&self.service, self.node, options).await;
            found.map_err(|status| ServiceError::new(Code::PdUnavailable, status.message()))
        })
    }

    fn export<'a>(
        &'a self,
        options: &'a CallOptions,
    ) -> LocalBoxFuture<'a, Result<Records, ServiceError>> {
        Box::pin(async move {
            let mut all = Records::new();
            for keyspace in [0, TIDB.keyspace] {
                let etcd = Direct::new(&self.service, self.node, keyspace, options);
                for record in etcd.records().await.map_err(service_error)? {
                    let key = text(&record.key);
                    if record.lease == 0 && is_definition(&key) {
                        all.entry(keyspace).or_default().insert(key, record.value);
                    }
                }
            }
            Ok(all)
        })
    }

    fn import_keyspaces<'a>(
        &'a self,
        records: &'a Records,
        options: &'a CallOptions,
    ) -> LocalBoxFuture<'a, Result<Vec<String>, ServiceError>> {
        Box::pin(async move {
            let mut saved = records.get(&0).cloned().unwrap_or_default();
            saved.retain(|key, _| key.starts_with(IDS) || key.starts_with(DETAILS));
            let etcd = Direct::new(&self.service, self.node, 0, options);
            let added = etcd.converge(|draft| {
                let (missing, conflicts) = compare(draft, &saved)?;
                // Other details under the same name and id still describe the same keyspace.
                let names = conflicts.iter().filter_map(|key| key.strip_prefix(IDS));
                let names = Vec::from_iter(names.map(str::to_owned));
                if names.is_empty() {
                    add_some(draft, &missing)?;
                }
                Ok(names)
            });
            added.await.map_err(service_error)
        })
    }

    fn import<'a>(
        &'a self,
        records: &'a Records,
        options: &'a CallOptions,
    ) -> LocalBoxFuture<'a, Result<Vec<String>, ServiceError>> {
        Box::pin(async move {
            let mut all = Vec::new();
            for view in [self.main_view(options).await?, TIDB] {
                let Some(saved) = records.get(&view.keyspace) else { continue };
                let etcd = Direct::new(&self.service, self.node, view.keyspace, options);
                let added = etcd.converge(|draft| {
                    let before = draft.revision();
                    let (missing, conflicts) = compare(draft, saved)?;
                    add_some(draft, &missing)?;
                    let has_changed = draft.revision() > before;
                    Ok((conflicts, labels::restrictions(draft, view, has_changed)?))
                });
                let (conflicts, restrictions) = added.await.map_err(service_error)?;
                if let Some(it) = restrictions {
                    self.service
                        .pd(ScheduleRequest::SetRestrictions(it).into(), options.deadline)
                        .await?;
                }
                all.extend(conflicts);
            }
            Ok(all)
        })
    }
}
