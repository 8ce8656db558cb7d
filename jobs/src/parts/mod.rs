//! Shares the rows of a backup, restore or verification among the nodes.
//!
//! The job's node divides the keys into *parts*. A part is a hidden job for a smaller range, so it
//! has its own row, checkpoint and fence. It runs only while its job does.
//!
//! ```text
//! the job's node   divides ─► creates the parts ─► adds up their progress ─► copies the changes
//! every node       proves that it reaches the files ─► takes a free or silent part ─► runs it ─► …
//! ```
//! | file | subject |
//! |---|---|
//! | this one | the rows of parts, and who may take one |
//! | `divide` | where parts begin and end |
//! | `assist` | what each node does for a job |
//! | `reach` | finding out whether a node reaches the same files |
pub(crate) mod assist;
pub(crate) mod divide;
mod reach;

pub(crate) use reach::sharers_key;

use crate::archive::part_folder;
use crate::fence::Fence;
use crate::job::{Checkpoint, Job, Position, State, Task};
use crate::table::{job_key, put};
use crate::{Jobs, Result};
use serde::{Deserialize, Serialize};
use troupe_actors::client::kv_service::CallOptions;
use troupe_types::{KeyRange, NodeId};

/// The node of a part that no one runs.
const NOBODY: NodeId = NodeId(0);

/// What one part copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Share {
    pub keys: KeyRange,
    pub files: Files,
}

/// Where the rows of a [`Share`] are in the backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Files {
    /// In the folder of the backup's part with this number.
    Part(usize),
    /// In the backup's own folder, after the file with this number.
    After(u64),
}

impl Job {
    /// For a part, returns the name of its job and its own number. Users' names have no slash.
    pub(crate) fn part_of(&self) -> Option<(&str, usize)> {
        Some((self.name.split_once('/')?.0, self.name.rsplit_once('/')?.1.parse().ok()?))
    }

    fn part_prefix(&self) -> String {
        format!("{}/{}/", self.name, self.id)
    }

    fn part(&self, number: usize, share: &Share) -> Self {
        let (mut task, mut batches) = (self.task.clone(), 0);
        if let Task::Backup { is_continuous, .. } = &mut task {
            *is_continuous = false;
        }
        if let Task::Backup { to: name, .. }
        | Task::Restore { from: name, .. }
        | Task::Verify { from: name, .. } = &mut task
        {
            match share.files {
                Files::Part(it) => {
                    *name = format!("{}/{}", name.trim_end_matches('/'), part_folder(it))
                }
                Files::After(file) => batches = file,
            }
        }
        Self {
            name: format!("{}{number:03}", self.part_prefix()),
            task,
            ranges: self.ranges.iter().filter_map(|it| it.intersect(&share.keys)).collect(),
            until: Some(self.base),
            node: NOBODY,
            checkpoint: Checkpoint {
                job: self.id,
                position: Position::START,
                batches,
                rows: 0,
                bytes: 0,
            },
            error: None,
            ..self.clone()
        }
    }
}

impl Jobs {
    /// Returns the parts of `job` in key order.
    pub(crate) async fn parts_of(&self, job: &Job, options: &CallOptions) -> Result<Vec<Job>> {
        let rows = self.read_rows(&job_key(&job.part_prefix()), options).await?;
        Ok(rows.into_iter().map(|(_, part)| part).collect())
    }

    /// Creates the parts of `job`, or frees those that have failed in an earlier run.
    pub(crate) async fn offer_parts(
        &self,
        job: &Job,
        shares: &[Share],
        fence: Fence,
    ) -> Result<()> {
        let options = self.options();
        let parts = self.parts_of(job, &options).await?;
        if parts.is_empty() {
            let parts = Vec::from_iter(shares.iter().enumerate().map(|(i, it)| job.part(i, it)));
            self.create_fenced(fence, job_key(&parts[0].name), parts.iter().map(put).collect())
                .await?;
        }
        for part in parts.iter().filter(|it| it.state == State::Failed) {
            self.release(part).await?;
        }
        self.parts_changed.notify_waiters();
        Ok(())
    }

    /// Lets any node take `part`, unless its run or state has changed.
    async fn release(&self, part: &Job) -> Result<()> {
        let free = |row: &mut Job| {
            if (row.run, row.state) == (part.run, part.state) {
                (row.node, row.state, row.error) = (NOBODY, State::Running, None);
                row.run += 1;
            }
            Ok(())
        };
        self.update(&part.name, &self.options(), free).await.map(drop)
    }

    /// Returns whether a node is working on `part`.
    pub(crate) fn is_held(&self, part: &Job) -> bool {
        part.state == State::Running && part.node != NOBODY && !self.is_silent(part)
    }

    /// Another node may fail for reasons of its own, such as an incomplete copy of the folder. So only
    /// a failure on the job's node is final.
    fn may_take(&self, part: &Job, job: &Job) -> bool {
        match part.state {
            State::Running => !self.is_held(part),
            State::Failed => ![self.parts.node, job.node].contains(&part.node),
            State::Paused | State::Done => false,
        }
    }
}
