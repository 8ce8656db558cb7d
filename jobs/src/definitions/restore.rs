//! Adds a backup's definitions to this cluster, with the same checks as an administrator's requests.
//! Every step is safe to repeat.
use super::{
    Definitions, LOCATION_LABELS, Recorder, Report, SETTINGS, TIKV_API, TIKV_LISTENERS, Takeover,
    users,
};
use crate::archive::Archive;
use crate::fence::Fence;
use crate::job::Job;
use crate::plan::{Plan, plan_key};
use crate::table::{put_row, row_key};
use crate::{Jobs, Result, fail, is_transient};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use troupe_types::key::{PREFIX_LEN, txn_key};
use troupe_types::pd::PdRequest;
use troupe_types::pd::access::AccessRequest;
use troupe_types::pd::indexes::IndexDefinition;
use troupe_types::pd::schedule::ScheduleRequest;
use troupe_types::{Code, Key, NodeId};

const PUBLISH_TIMEOUT: Duration = Duration::from_secs(2);
/// How long PD may take to apply restored location labels.
const LABEL_DELAY: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

impl Report {
    /// Notes what has become of one definition. A refusal must not keep the others from being restored.
    fn note(&mut self, kind: &str, what: &str, outcome: Result<()>) -> Result<()> {
        match outcome {
            Ok(()) => self.count(kind, 1),
            Err(error) if is_transient(error.code) => return Err(error),
            Err(error) => self.skip(what, &error.detail),
        }
        Ok(())
    }
}

/// Runs `add` unless the cluster has its `own` version of `saved`.
async fn add_if_absent<T: PartialEq, R>(
    saved: &T,
    own: Option<&T>,
    add: impl Future<Output = Result<R>>,
) -> Result<()> {
    match own {
        None => add.await.map(drop),
        Some(own) if own == saved => Ok(()),
        Some(_) => fail(Code::JobConflict, "the cluster has a different one"),
    }
}

/// Returns the value that a setting should have, unless the cluster has chosen another.
pub(super) fn merged_setting(
    key: &str,
    saved: &str,
    own: Option<&str>,
    takeover: &Takeover,
) -> Option<String> {
    match (key, own) {
        // The cluster may have keys and clients of its own, which depend on its API version.
        (TIKV_API, _) if takeover.is_definitions_only => {
            (own == Some(saved)).then(|| saved.to_owned())
        }
        // Every cluster stores its API version, even the default.
        (_, None) | (TIKV_API, Some("v2")) => Some(saved.to_owned()),
        (TIKV_LISTENERS, Some(own)) => {
            let is_separator = |c: char| !c.is_ascii_alphanumeric() && c != '-';
            let names = [own, saved].into_iter().flat_map(|list| list.split(is_separator));
            let mut seen = BTreeSet::from([""]);
            Some(Vec::from_iter(names.filter(|name| seen.insert(*name))).join(","))
        }
        (_, Some(own)) => (own == saved).then(|| own.to_owned()),
    }
}

/// This row exists once the users of the backup's cluster have been restored.
fn users_key(saved: &Definitions) -> Key {
    row_key("users", &saved.cluster.to_string())
}

impl Jobs {
    /// Restores the keyspaces that the rows belong to, and the rules, so that no row must move afterwards.
    pub(crate) async fn restore_before_rows(&self, backup: &Archive, plan: &Plan) -> Result<()> {
        let saved = Recorder::open(backup).await?.at(plan.at).await?;
        if !plan.takeover.is_definitions_only {
            self.restore_keyspaces(&saved).await?;
        }
        // A client that found TiDB's port open now could start a new database among the rows.
        self.restore_setting(LOCATION_LABELS, &saved, &plan.takeover, &mut Report::default())
            .await?;
        self.restore_rules(&saved, &mut Report::default()).await
    }

    /// A key holds only the id of its keyspace, so after a conflict it would reach the wrong tenant, or none.
    async fn restore_keyspaces(&self, saved: &Definitions) -> Result<()> {
        let Some(registry) = &self.registry else { return Ok(()) };
        let conflicts = registry.import_keyspaces(&saved.records, &self.options()).await?;
        if conflicts.is_empty() {
            return Ok(());
        }
        let names = conflicts.join(", ").replace(char::is_control, " ");
        fail(
            Code::JobConflict,
            format!(
                "this cluster uses the name or id of these keyspaces of the backup for others: {names:.300}; no row was restored. Delete the job, then restore into a new cluster, or choose other keyspaces with --keyspace"
            ),
        )
    }

    /// Restores all definitions after the rows, and stores the report.
    pub(crate) async fn restore_definitions(
        &self,
        job: &Job,
        plan: &Plan,
        fence: Fence,
    ) -> Result<()> {
        if self.plan_of(job, &self.options()).await?.is_none_or(|it| it.report.is_some()) {
            return Ok(());
        }
        let saved = Recorder::open(&self.archive_of(job)?).await?.at(plan.at).await?;
        let mut report = Report::default();
        for key in SETTINGS {
            self.restore_setting(key, &saved, &plan.takeover, &mut report).await?;
        }
        self.restore_records(&saved, &mut report).await?;
        self.restore_rules(&saved, &mut report).await?;
        for index in &saved.indexes {
            report.note(
                "indexes",
                &format!("index {}", index.name),
                self.restore_index(index).await,
            )?;
        }
        self.restore_modules(&saved, &mut report).await?;
        let mut steps = Vec::new();
        match self.restore_users(&saved, &plan.takeover, &mut report).await {
            Ok(()) if plan.takeover.with_users => steps.push(put_row(users_key(&saved), &job.id)),
            Ok(()) => {}
            refused => report.note("users", "users, roles and tokens", refused)?,
        }
        steps.push(put_row(plan_key(job), &Plan { report: Some(report), ..plan.clone() }));
        self.write_fenced(fence, 0, steps).await
    }

    async fn restore_setting(
        &self,
        key: &str,
        saved: &Definitions,
        takeover: &Takeover,
        report: &mut Report,
    ) -> Result<()> {
        let Some(value) = saved.settings.get(key) else { return Ok(()) };
        let own = self.settings().await?;
        let own_value = own.values.get(key).map(String::as_str);
        let outcome = match merged_setting(key, value, own_value, takeover) {
            None => fail(Code::JobConflict, "the cluster has another value"),
            value => {
                let changes = BTreeMap::from([(key.to_owned(), value)]);
                self.pd(ScheduleRequest::ChangeSettings { version: own.version, changes }).await
            }
        };
        report.note("settings", &format!("setting {key}={value}"), outcome.map(drop))
    }

    async fn restore_rules(&self, saved: &Definitions, report: &mut Report) -> Result<()> {
        let (own, env) = (self.rules().await?, self.service().env());
        let labels_known_at = env.now().after(LABEL_DELAY);
        for rule in &saved.rules {
            let needs_labels =
                rule.isolation.is_some() && saved.settings.contains_key(LOCATION_LABELS);
            let add = async {
                loop {
                    match self.pd(ScheduleRequest::SetRule(rule.clone())).await {
                        Err(_) if needs_labels && env.now() < labels_known_at => {
                            self.sleep(RETRY_INTERVAL).await
                        }
                        outcome => return outcome,
                    }
                }
            };
            let outcome =
                add_if_absent(rule, own.iter().find(|it| it.name == rule.name), add).await;
            report.note("rules", &format!("rule {}", rule.name), outcome)?;
        }
        let own = self.keep_together().await?;
        for rule in &saved.keep_together {
            let add = self.pd(PdRequest::SetKeepTogether(rule.clone()));
            let outcome =
                add_if_absent(rule, own.iter().find(|it| it.prefix == rule.prefix), add).await;
            let prefix = rule.prefix.get(PREFIX_LEN..).unwrap_or_default().escape_ascii();
            report.note("rules", &format!("keep-together rule for {prefix}"), outcome)?;
        }
        Ok(())
    }

    async fn restore_index(&self, index: &IndexDefinition) -> Result<()> {
        let IndexDefinition { prefix, fields, .. } = index.clone();
        if !prefix.starts_with(&txn_key(0, b"")) {
            return fail(Code::BackupInvalid, "its prefix is not valid");
        }
        let member = |name: String| format!("[{}]", serde_json::Value::from(name));
        let field =
            |path: Vec<String>| format!("json{}", String::from_iter(path.into_iter().map(member)));
        let fields = Vec::from_iter(fields.into_iter().map(field));
        let (name, options) = (index.plain_name().to_owned(), self.options());
        if index.is_unique() {
            self.service().create_unique_index(name, prefix, &fields, &options).await.map(drop)
        } else {
            self.service().create_index(name, prefix, &fields, &options).await.map(drop)
        }
    }

    async fn restore_modules(&self, saved: &Definitions, report: &mut Report) -> Result<()> {
        let own = self.service().modules(&self.options()).await?;
        for (info, code) in &saved.modules {
            let options = self.options();
            let add = self.service().put_module(&info.name, code.clone(), &options);
            let outcome =
                add_if_absent(info, own.iter().find(|it| it.name == info.name), add).await;
            report.note("modules", &format!("module {}", info.name), outcome)?;
        }
        Ok(())
    }

    async fn restore_records(&self, saved: &Definitions, report: &mut Report) -> Result<()> {
        let Some(registry) = &self.registry else { return Ok(()) };
        let conflicts = match registry.import(&saved.records, &self.options()).await {
            Ok(conflicts) => conflicts,
            Err(error) => {
                return report.note("pd_records", "keyspaces and PD's other records", Err(error));
            }
        };
        for key in &conflicts {
            report.skip(
                &format!("PD's record {key}"),
                "the cluster uses this name or id for something else",
            );
        }
        let all: usize = saved.records.values().map(BTreeMap::len).sum();
        report.count("pd_records", all.saturating_sub(conflicts.len()));
        Ok(())
    }

    async fn restore_users(
        &self,
        saved: &Definitions,
        takeover: &Takeover,
        report: &mut Report,
    ) -> Result<()> {
        let has_had_them = saved.cluster == self.cluster_id().await?
            || self.read_row::<u64>(users_key(saved), &self.options()).await?.is_some();
        let (mut access, mut added) = (self.access(AccessRequest::Get).await?, Vec::new());
        'decide: loop {
            let mut outcome = report.clone();
            let mut changes = users::additions(&saved.access, &access, &mut outcome);
            if has_had_them && !changes.is_empty() {
                let why =
                    "this cluster has had them before, so any that it lacks may have been revoked";
                return fail(Code::JobConflict, why);
            }
            if !takeover.with_users && !changes.is_empty() {
                let why = "the backup is not encrypted, so it could be forged; if you trust it, repeat the restore with --definitions-only --with-users";
                return fail(Code::Forbidden, why);
            }
            changes.retain(|change| !added.contains(change));
            for change in changes {
                let expected = access.version + 1;
                access = self
                    .access(AccessRequest::Change(change.clone(), takeover.author.clone()))
                    .await?;
                added.push(change);
                // An administrator has changed something meanwhile.
                if access.version != expected {
                    continue 'decide;
                }
            }
            *report = outcome;
            break;
        }
        if !added.is_empty() {
            // No node has the id 0, so this one is told too. Those that miss it will poll.
            let deadline = self.service().env().now().after(PUBLISH_TIMEOUT);
            self.service().publish_access(&access, NodeId(0), deadline).await;
        }
        Ok(())
    }
}
