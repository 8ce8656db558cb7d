//! The second row of a backup, restore or verification.
//!
//! A job has one only if every node understood parts when it was created. Without it, the job runs on
//! one node, ignores definitions, and writes files of format 1.
use crate::definitions::{Report, Takeover};
use crate::fence::Fence;
use crate::job::{Job, Task};
use crate::parts::Share;
use crate::table::{put_row, row_key};
use crate::{Jobs, Result, fail};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use troupe_actors::client::kv_service::CallOptions;
use troupe_types::{Code, Key, NodeId, Timestamp};

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Plan {
    /// Whether the job copies or checks definitions.
    pub with_definitions: bool,
    pub takeover: Takeover,
    /// The time whose definitions a restore takes.
    pub at: Timestamp,
    pub report: Option<Report>,
}

/// What a job's own row does not say.
#[derive(Clone, Debug, Default)]
pub struct JobDetails {
    /// The nodes that run its parts or have completed some.
    pub nodes: BTreeSet<NodeId>,
    /// What a restore has done with the backup's definitions.
    pub report: Option<Report>,
}

pub(crate) fn plan_key(job: &Job) -> Key {
    row_key("plan", &job.id.to_string())
}

pub(crate) fn shares_key(job: &Job) -> Key {
    row_key("shares", &job.id.to_string())
}

impl Jobs {
    pub(crate) async fn plan_of(&self, job: &Job, options: &CallOptions) -> Result<Option<Plan>> {
        if job.task.backup().is_none() || job.part_of().is_some() {
            return Ok(None);
        }
        Ok(self.read_row(plan_key(job), options).await?.map(|(plan, _)| plan))
    }

    /// Reads the other rows of `job`.
    pub async fn details(&self, job: &Job, options: &CallOptions) -> Result<JobDetails> {
        let Some(plan) = self.plan_of(job, options).await? else {
            return Ok(JobDetails::default());
        };
        let nodes = self.parts_of(job, options).await?.into_iter().map(|it| it.node);
        Ok(JobDetails { nodes: nodes.filter(|it| it.get() > 0).collect(), report: plan.report })
    }

    /// Returns the shares of `job`. The first run decides them, and prepares the cluster for a restore.
    pub(crate) async fn shares_of(
        &self,
        job: &Job,
        plan: &Plan,
        fence: Fence,
    ) -> Result<Vec<Share>> {
        let stored = async || self.read_row::<Vec<Share>>(shares_key(job), &self.options()).await;
        if let Some((shares, _)) = stored().await? {
            return Ok(shares);
        }
        let shares: Vec<Share> = if matches!(job.task, Task::Backup { .. }) {
            self.divide_cluster(job).await?
        } else {
            let archive = self.archive_of(job)?;
            let sized = self.divide_backup(&archive, job).await?;
            if plan.with_definitions && matches!(job.task, Task::Restore { .. }) {
                self.restore_before_rows(&archive, plan).await?;
            }
            self.prepare_regions(job, &sized).await;
            sized.into_iter().map(|(share, _)| share).collect()
        };
        // An earlier attempt with an unknown outcome may still win.
        self.create_fenced(fence, shares_key(job), vec![put_row(shares_key(job), &shares)]).await?;
        match stored().await? {
            Some((shares, _)) => Ok(shares),
            None => fail(Code::JobConflict, "the job was paused, deleted or moved"),
        }
    }
}
