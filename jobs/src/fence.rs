//! Keeps a job from writing once a request to pause or delete it has succeeded.
//!
//! 1. A run stores a token in the job's *lanes*, a few rows, in the transaction that confirms that it owns the job.
//! 2. Each of its transactions commits only if a lane still holds that token. Transactions that share
//!    a lane would conflict, so there is one for each that runs at a time.
//! 3. Files, requests and raw writes cannot have such a condition. The run works on them only for
//!    [`LEASE`] after it last saved the job's row.
//! 4. A run that finds its job paused completes its write, and clears the lanes. The request waits for
//!    that. If the lease ends first, the request clears them.
//! 5. Ingested rows commit only at timestamps within the lease. If an ingestion may still be under way,
//!    no one writes further or clears the lanes until PD's time has passed the end of its lease.
//! 6. A part has lanes of its own. It claims them, and only then reads the job's row for each lease. So
//!    either the request finds its lanes, or the part finds the job paused.
use crate::job::{Job, State, Task};
use crate::table::row_key;
use crate::{Jobs, Result, fail};
use std::time::Duration;
use troupe_actors::client::kv_service::CallOptions;
use troupe_types::txn::session::{Comparison, Condition, OneShot, TxnCompare, TxnOp};
use troupe_types::{Code, Key, Timestamp, codec, to_millis};

pub(crate) const LANES: usize = 4;
/// Several saves long, and well within a request's default timeout.
pub(crate) const LEASE: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// One run's right to write.
#[derive(Clone, Copy)]
pub(crate) struct Fence {
    job: Timestamp,
    /// The lanes of a job and its parts are numbered together.
    first_lane: usize,
    token: Timestamp,
}

fn lanes_prefix(job: Timestamp) -> Key {
    row_key("lane", &format!("{job}/"))
}

/// Returns the last timestamp of a lease that was requested after `began`.
pub(crate) fn lease_end(began: Timestamp) -> Timestamp {
    Timestamp::compose(began.physical_ms() + to_millis(LEASE), 0)
}

impl Fence {
    pub(crate) fn new(job: &Job, token: Timestamp) -> Self {
        let first_lane = job.part_of().map_or(0, |(_, number)| (number + 1) * LANES);
        Self { job: job.id, first_lane, token }
    }

    pub(crate) fn lane_key(self, lane: usize) -> Key {
        row_key("lane", &format!("{}/{}", self.job, self.first_lane + lane))
    }

    /// Returns the step that stores the token in `lane`.
    pub(crate) fn claim(self, lane: usize) -> TxnOp {
        let value = codec::encode(&self.token).into();
        TxnOp::Put { key: self.lane_key(lane), value, ttl_ms: None }
    }

    /// Returns a transaction that runs `then` only if `lane` holds the token.
    fn guard(self, lane: usize, then: Vec<TxnOp>) -> OneShot {
        let condition = Condition::Value(Comparison::Eq, codec::encode(&self.token).into());
        let conditions = vec![TxnCompare { key: self.lane_key(lane), condition }];
        OneShot { conditions, then, ..OneShot::default() }
    }
}

impl Jobs {
    /// Commits `steps`, unless the run has lost its right to write.
    pub(crate) async fn write_fenced(
        &self,
        fence: Fence,
        lane: usize,
        mut steps: Vec<TxnOp>,
    ) -> Result<()> {
        // A condition alone leaves a record that every later read of the lane must skip.
        steps.push(fence.claim(lane));
        if !self.service().txn_once(fence.guard(lane, steps), &self.options()).await?.succeeded {
            return fail(Code::JobConflict, "the job was paused, deleted or moved");
        }
        Ok(())
    }

    /// Commits `steps` only if the run may write and the row `key` is absent. The caller reads the result.
    pub(crate) async fn create_fenced(
        &self,
        fence: Fence,
        key: Key,
        steps: Vec<TxnOp>,
    ) -> Result<()> {
        let mut request = fence.guard(0, steps);
        request.conditions.push(TxnCompare { key, condition: Condition::Exists(false) });
        self.service().txn_once(request, &self.options()).await.map(drop)
    }

    /// Waits until PD's time has passed `ts`.
    pub(crate) async fn until_after(&self, ts: Timestamp) -> Result<()> {
        while self.service().timestamp(&self.options()).await? <= ts {
            self.sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns the fence of a run of `job`, or of one of its parts, that may still write.
    async fn any_fence(&self, job: Timestamp, options: &CallOptions) -> Result<Option<Fence>> {
        let prefix = lanes_prefix(job);
        Ok(self.read_rows(&prefix, options).await?.into_iter().find_map(|(key, token)| {
            let lane: usize = str::from_utf8(&key[prefix.len()..]).ok()?.parse().ok()?;
            Some(Fence { job, first_lane: lane - lane % LANES, token })
        }))
    }

    /// Clears the lanes, unless a later run has claimed them.
    pub(crate) async fn revoke(&self, fence: Fence, options: &CallOptions) -> Result<()> {
        let clear = (0..LANES).map(|lane| TxnOp::Delete { key: fence.lane_key(lane) });
        self.service().txn_once(fence.guard(0, clear.collect()), options).await.map(drop)
    }

    /// Waits until `job`, which is not in the state `Running`, can write no more or is resumed.
    pub(crate) async fn until_quiet(&self, job: &Job, options: &CallOptions) -> Result<()> {
        let env = self.service().env();
        let began = env.now();
        while let Some(fence) = self.any_fence(job.id, options).await? {
            // Read this second, so that the token cannot be that of a run that was resumed since.
            let (row, stopped_at) = match self.load(&job.name, options).await {
                Err(error) if error.code == Code::JobNotFound => break,
                loaded => loaded?,
            };
            if row.id != job.id || row.state == State::Running {
                break;
            }
            // Timestamps count an earlier request's wait too, but they stand still if a clock was ahead.
            let now = self.service().timestamp(options).await?;
            let may_ingest = matches!(job.task, Task::Restore { .. });
            if now > lease_end(stopped_at) || (!may_ingest && env.now().since(began) >= LEASE) {
                self.revoke(fence, options).await?;
            } else {
                self.sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }
}
