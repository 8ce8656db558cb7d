//! Reads a cluster's definitions, and keeps them in a backup: one file at first, and another after each change.
use super::{Definitions, Records, SETTINGS};
use crate::archive::Archive;
use crate::{Jobs, Result};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use troupe_actors::client::kv_service::{ModuleInfo, ServiceError};
use troupe_types::access::Access;
use troupe_types::pd::KeepTogether;
use troupe_types::pd::access::{AccessReply, AccessRequest};
use troupe_types::pd::rules::PlacementRule;
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest};
use troupe_types::pd::settings::Settings;
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::{ClusterId, Code, Timestamp};

#[derive(Serialize, Deserialize)]
struct DefinitionsFile {
    job: Timestamp,
    read_at: Timestamp,
    definitions: Definitions,
}

/// The files of one backup's definitions.
pub(crate) struct Recorder {
    files: Archive,
    job: Timestamp,
    /// The number and content of the last file, if they are known.
    last: Option<(u64, Definitions)>,
}

impl Recorder {
    pub(crate) async fn open(backup: &Archive) -> Result<Self> {
        Ok(Self { files: backup.definitions(), job: backup.header().await?.0.job, last: None })
    }

    async fn read(&self, number: u64) -> Result<DefinitionsFile> {
        let file: DefinitionsFile = self.files.read(number).await?;
        if file.job != self.job {
            return Err(self.files.location.invalid(number, "belongs to another backup"));
        }
        Ok(file)
    }

    /// Makes sure that the last file holds the cluster's current definitions.
    pub(crate) async fn record(&mut self, jobs: &Jobs) -> Result<()> {
        loop {
            if self.last.is_none()
                && let Some(number) = self.files.location.last().await?
            {
                self.last = Some((number, self.read(number).await?.definitions));
            }
            let read_at = jobs.service().timestamp(&jobs.options()).await?;
            let known = self.last.as_ref().map(|it| &it.1);
            let definitions = jobs.definitions(known).await?;
            if known == Some(&definitions) {
                return Ok(());
            }
            let number = self.last.take().map_or(0, |it| it.0 + 1);
            let file = DefinitionsFile { job: self.job, read_at, definitions };
            if self.files.create(number, &file).await? {
                self.last = Some((number, file.definitions));
                return Ok(());
            }
        }
    }

    /// Returns the last definitions that were read by `at`, or else the first. Users are always the
    /// latest, so that going back in time undoes no revocation.
    pub(super) async fn at(&self, at: Timestamp) -> Result<Definitions> {
        let (mut low, mut high) = (0, self.files.location.last().await?.unwrap_or(0));
        let latest = self.read(high).await?;
        if latest.read_at <= at {
            return Ok(latest.definitions);
        }
        while low + 1 < high {
            let middle = low + (high - low) / 2;
            *(if self.read(middle).await?.read_at <= at { &mut low } else { &mut high }) = middle;
        }
        Ok(Definitions { access: latest.definitions.access, ..self.read(low).await?.definitions })
    }

    /// Reads every file.
    pub(crate) async fn verify(&self) -> Result<()> {
        for number in 0..=self.files.location.last().await?.unwrap_or(0) {
            self.read(number).await?;
        }
        Ok(())
    }
}

impl Jobs {
    async fn definitions(&self, known: Option<&Definitions>) -> Result<Definitions> {
        let mut settings = self.settings().await?.values;
        settings.retain(|key, _| SETTINGS.contains(&key.as_str()));
        let indexes = self.service().indexes(&self.options()).await?.into_iter();
        let Access { users, roles, tokens, .. } =
            Access::clone(&*self.access(AccessRequest::Get).await?);
        Ok(Definitions {
            cluster: match known {
                Some(known) => known.cluster,
                None => self.cluster_id().await?,
            },
            settings,
            rules: self.rules().await?,
            keep_together: self.keep_together().await?,
            indexes: indexes.filter(|it| !it.state.is_dropped()).map(|it| it.definition).collect(),
            modules: self.modules(known.map_or(&[][..], |it| &it.modules)).await?,
            access: Access { users, roles, tokens, ..Access::default() },
            records: match &self.registry {
                Some(registry) => registry.export(&self.options()).await?,
                None => Records::new(),
            },
        })
    }

    async fn modules(&self, known: &[(ModuleInfo, Bytes)]) -> Result<Vec<(ModuleInfo, Bytes)>> {
        let mut modules = Vec::new();
        for info in self.service().modules(&self.options()).await? {
            let code = match known.iter().find(|it| it.0 == info) {
                Some((_, code)) => Ok(code.clone()),
                None => self.service().module_code(&info.name, &self.options()).await,
            };
            match code {
                Err(error) if error.code == Code::ModuleNotFound => {}
                code => modules.push((info, code?)),
            }
        }
        Ok(modules)
    }

    pub(super) async fn cluster_id(&self) -> Result<ClusterId> {
        match self.pd(PdRequest::Cluster).await? {
            PdReply::Cluster(view) => Ok(view.cluster),
            other => Err(ServiceError::unexpected(&other)),
        }
    }

    pub(super) async fn settings(&self) -> Result<Settings> {
        match self.pd(ScheduleRequest::Settings).await? {
            PdReply::Schedule(ScheduleReply::Settings(settings)) => Ok(settings),
            other => Err(ServiceError::unexpected(&other)),
        }
    }

    /// Omits the default rules, which follow from the size of the cluster.
    pub(super) async fn rules(&self) -> Result<Vec<PlacementRule>> {
        match self.pd(ScheduleRequest::Rules).await? {
            PdReply::Schedule(ScheduleReply::Rules(rules)) => {
                Ok(rules.into_iter().filter(|it| it.name.group != "default").collect())
            }
            other => Err(ServiceError::unexpected(&other)),
        }
    }

    pub(super) async fn keep_together(&self) -> Result<Vec<KeepTogether>> {
        match self.pd(PdRequest::KeepTogetherRules).await? {
            PdReply::KeepTogether(rules) => Ok(rules),
            other => Err(ServiceError::unexpected(&other)),
        }
    }

    pub(super) async fn access(&self, request: AccessRequest) -> Result<Arc<Access>> {
        match self.pd(request).await? {
            PdReply::Access(AccessReply::Access(access)) => Ok(access),
            other => Err(ServiceError::unexpected(&other)),
        }
    }
}
