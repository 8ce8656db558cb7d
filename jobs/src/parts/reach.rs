//! Finds out which nodes reach a job's files.
//!
//! To restore a backup, any copy will do. To write one, a node must see its first file and be able to add
//! a *marker*. A folder may still be a copy, so there the job's node must also see the marker, and then
//! adds the node to the job's *sharers*.
use crate::archive::Archive;
use crate::fence::Fence;
use crate::job::{Job, Task};
use crate::location::Location;
use crate::runner::POLL_INTERVAL;
use crate::table::{put_row, row_key};
use crate::{Jobs, Result};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;
use troupe_types::{Key, NodeId};

const ADMIT_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn sharers_key(job: &Job) -> Key {
    row_key("sharers", &job.id.to_string())
}

/// A job may be moved to a copy of its folder, where the markers for its former node prove nothing.
fn markers(archive: &Archive, job: &Job) -> Location {
    archive.location.child(&format!("0-nodes/{}", job.node))
}

impl Jobs {
    /// Waits until this node is known to reach the files of `job`. Returns `false` if it has given up.
    pub(super) async fn until_reachable(&self, job: &Job) -> bool {
        // This node's folder may be a copy, which says nothing about the files in question.
        if matches!(&job.task, Task::Verify { from, .. } if !from.contains("://")) {
            return false;
        }
        let Ok(archive) = self.archive_of(job) else { return false };
        while self.current(job).await.is_some() {
            match self.reaches(&archive, job).await {
                Ok(true) => return true,
                Ok(false) => self.sleep(ADMIT_INTERVAL).await,
                Err(_) => self.sleep(POLL_INTERVAL).await,
            }
        }
        false
    }

    async fn reaches(&self, archive: &Archive, job: &Job) -> Result<bool> {
        if !matches!(job.task, Task::Backup { .. }) {
            return archive.check_holds(&archive.inspect().await?, job).map(|()| true);
        }
        if archive.header().await?.0.job != job.id {
            return Ok(false);
        }
        let node = self.parts.node;
        markers(archive, job).create(node.get(), "This node can write here.\n".into()).await?;
        Ok(job.task.may_move() || self.sharers(job).await?.contains(&node))
    }

    /// Returns the nodes that are known to have the same folder as the job's node, including that one.
    async fn sharers(&self, job: &Job) -> Result<BTreeSet<NodeId>> {
        let row = self.read_row::<BTreeSet<NodeId>>(sharers_key(job), &self.options()).await?;
        let known = row.map(|(nodes, _)| nodes).filter(|nodes| nodes.contains(&job.node));
        Ok(known.unwrap_or_else(|| [job.node].into()))
    }

    /// Runs on the node of `job`, and admits the nodes whose markers appear in its folder.
    pub(crate) async fn keep_admitting(&self, job: &Job, fence: Fence) -> Infallible {
        let writes_folder = matches!(job.task, Task::Backup { .. }) && !job.task.may_move();
        if !writes_folder || job.part_of().is_some() {
            std::future::pending::<()>().await;
        }
        let (mut folder, mut admitted) = (None, Vec::new());
        loop {
            self.sleep(ADMIT_INTERVAL).await;
            folder = folder.or_else(|| Some(markers(&self.archive_of(job).ok()?, job)));
            if let Some(folder) = &folder
                && let Ok(marked) = folder.all_numbers().await
                && marked != admitted
                && self.admit(job, &marked, fence).await.is_ok()
            {
                admitted = marked;
            }
        }
    }

    async fn admit(&self, job: &Job, nodes: &[u64], fence: Fence) -> Result<()> {
        let mut sharers = self.sharers(job).await?;
        sharers.extend(nodes.iter().copied().map(NodeId));
        self.write_fenced(fence, 0, vec![put_row(sharers_key(job), &sharers)]).await
    }
}
