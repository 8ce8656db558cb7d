//! Keeps a clone from writing to the backups and feeds of its original.
use crate::table::row_key;
use crate::{Jobs, Result, Task};
use std::time::Duration;
use troupe_types::txn::session::TxnOp;
use troupe_types::{ClusterId, Timestamp, codec};

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

impl Jobs {
    /// Deletes the backup and feed jobs that are older than `clone`. Its nodes wait for this before
    /// they run any job.
    pub async fn delete_inherited(&self, clone: ClusterId) {
        let mut started = None;
        while let Err(error) = self.try_delete_inherited(clone, &mut started).await {
            tracing::debug!(%error, "cannot delete the original's jobs; will retry");
            self.service().env().spawner.sleep(RETRY_INTERVAL).await;
        }
    }

    async fn try_delete_inherited(
        &self,
        clone: ClusterId,
        started: &mut Option<Timestamp>,
    ) -> Result<()> {
        let (key, options) = (row_key("clone", &clone.to_string()), self.options());
        let started = *started.get_or_insert(self.service().timestamp(&options).await?);
        // The first node to get here decides, so that a later start spares the clone's own jobs.
        let put =
            TxnOp::Put { key: key.clone(), value: codec::encode(&started).into(), ttl_ms: None };
        self.if_unchanged(key.clone(), Timestamp::ZERO, vec![put], &options).await?;
        let born = self.read_row::<Timestamp>(key, &options).await?.map_or(started, |row| row.0);
        for job in self.list(&options).await? {
            if job.id < born && matches!(job.task, Task::Backup { .. } | Task::Feed { .. }) {
                self.delete(&job.name, &options).await?;
                tracing::info!(job = job.name, "deleted a job of the cluster that was cloned");
            }
        }
        Ok(())
    }
}
