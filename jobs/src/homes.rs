//! Keeps a job that touches a strict home inside it: the nodes that run it, and the key in its checkpoint.
use crate::job::{Checkpoint, Job, Position, Task};
use crate::table::{put, put_row};
use crate::{Jobs, Result, fail};
use troupe_actors::client::kv_service::CallOptions;
use troupe_types::key::JOB_ROWS;
use troupe_types::pd::homes::{Area, Home};
use troupe_types::txn::session::TxnOp;
use troupe_types::{Code, Key};

fn key_of(position: &mut Position) -> &mut Key {
    match position {
        Position::Rows(key) => key,
        Position::Changes(id) => &mut id.key,
    }
}

impl Job {
    /// Returns the row in a home that has the true checkpoint. The job's own row then names it in place of a key.
    pub(crate) fn checkpoint_row(&self) -> Option<Key> {
        let key = key_of(&mut self.checkpoint.position.clone()).clone();
        Area::split(&key).is_some_and(|(area, _)| area != Area::SHARED).then_some(key)
    }
}

impl Jobs {
    /// Refuses a job that would carry the data of a strict home to this node, if that is outside of it.
    pub(crate) async fn check_inside(&self, job: &Job, options: &CallOptions) -> Result<()> {
        let Some(homes) = self.service().homes(options).await? else { return Ok(()) };
        let ranges = [job.ranges.clone(), job.written_ranges()].concat();
        let is_beyond = |home: &&Home| {
            ranges.iter().any(|it| home.touches(it))
                && !homes.nodes_in(home).contains(&self.parts.node)
        };
        let Some(home) = homes.strict().find(is_beyond) else { return Ok(()) };
        let regions = home.goal.regions.join(" or ");
        fail(
            Code::BadParameter,
            format!(
                "the job covers a strict home in {regions}, and this node is outside of it; send the request to a \
                 node there, or give a prefix that leaves that home out"
            ),
        )
    }

    /// Returns the area of the strict home that has `key`, or will have it once `job` has restored it.
    pub(crate) fn confining_area(&self, job: &Job, key: &Key) -> Option<Area> {
        let renamed = match &job.task {
            Task::Restore { rename: Some(it), .. } if key.starts_with(&it.from) => it.key(key),
            _ => key.clone(),
        };
        let homes = self.service().known_homes()?;
        homes.strict().find(|it| it.has_key(key) || it.has_key(&renamed)).map(|it| it.area)
    }

    /// Returns the steps that store `job` in place of `before`.
    pub(crate) fn rows_of(&self, job: &Job, before: &Job) -> Vec<TxnOp> {
        let (mut public, mut steps) = (job.clone(), Vec::new());
        let key = key_of(&mut public.checkpoint.position);
        if let Some(area) = self.confining_area(job, key) {
            *key = area.key(&[JOB_ROWS, b"checkpoint/", job.name.as_bytes()].concat());
            steps.push(put_row(key.clone(), &job.checkpoint));
        }
        let unused =
            before.checkpoint_row().filter(|it| Some(it) != public.checkpoint_row().as_ref());
        steps.extend(unused.map(|key| TxnOp::Delete { key }));
        steps.push(put(&public));
        steps
    }

    /// Returns the checkpoint that a run of `job` can resume from.
    pub(crate) async fn true_checkpoint(&self, job: &Job) -> Result<Checkpoint> {
        let Some(row) = job.checkpoint_row() else { return Ok(job.checkpoint.clone()) };
        match self.read_row(row, &self.options()).await? {
            Some((checkpoint, _)) => Ok(checkpoint),
            None => fail(Code::Corruption, "the job's checkpoint was lost with its strict home"),
        }
    }
}
