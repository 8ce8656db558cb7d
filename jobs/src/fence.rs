//! Keeps a job from writing once a request to pause or delete it has succeeded.
//!
//! 1. A run stores a token in the job's *lanes*, a few rows, in the transaction that confirms that it owns the job.
//! 2. Each of its transactions commits only if a lane still holds that token. Transactions that share
//!    a lane would conflict, so there is one for each that runs at a time.
//! 3. Files, requests and raw writes cannot have such a condition. The run works on them only for
//!    [`LEASE`] after it last saved the job's row.
//! 4. A run that finds its job paused completes its write, and clears the lanes. The request waits for
//!    that. If the lease ends first, the request clears them.
use crate::job::{Job, State};
use crate::table::row_key;
use crate::{Jobs, Result};
use std::time::Duration;
use troupe_actors::client::kv_service::CallOptions;
use troupe_types::txn::session::{Comparison, Condition, OneShot, TxnCompare, TxnOp};
use troupe_types::{Code, Key, Timestamp, codec};

pub(crate) const LANES: usize = 4;
/// Several saves long, and well within a request's default timeout.
pub(crate) const LEASE: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// One run's right to write.
#[derive(Clone, Copy)]
pub(crate) struct Fence {
    pub job: Timestamp,
    pub token: Timestamp,
}

fn lane_key(job: Timestamp, lane: usize) -> Key {
    row_key("lane", &format!("{job}/{lane}"))
}

impl Fence {
    /// Returns the step that stores the token in `lane`.
    pub(crate) fn claim(self, lane: usize) -> TxnOp {
        let value = codec::encode(&self.token).into();
        TxnOp::Put { key: lane_key(self.job, lane), value, ttl_ms: None }
    }

    /// Returns a transaction that runs `then` only if `lane` holds the token.
    pub(crate) fn guard(self, lane: usize, then: Vec<TxnOp>) -> OneShot {
        let condition = Condition::Value(Comparison::Eq, codec::encode(&self.token).into());
        let conditions = vec![TxnCompare { key: lane_key(self.job, lane), condition }];
        OneShot { conditions, then, ..OneShot::default() }
    }
}

impl Jobs {
    /// Clears the lanes, unless a later run has claimed them.
    pub(crate) async fn revoke(&self, fence: Fence, options: &CallOptions) -> Result<()> {
        let clear = (0..LANES).map(|lane| TxnOp::Delete { key: lane_key(fence.job, lane) });
        self.service().txn_once(fence.guard(0, clear.collect()), options).await.map(drop)
    }

    /// Waits until `job`, which is not in the state `Running`, can write no more or is resumed.
    pub(crate) async fn until_quiet(&self, job: &Job, options: &CallOptions) -> Result<()> {
        let env = self.service().env();
        let began = env.now();
        while let Some((token, _)) =
            self.read_row::<Timestamp>(lane_key(job.id, 0), options).await?
        {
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
            let age_ms = now.physical_ms().saturating_sub(stopped_at.physical_ms());
            if Duration::from_millis(age_ms).max(env.now().since(began)) >= LEASE {
                return self.revoke(Fence { job: job.id, token }, options).await;
            }
            env.spawner.sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
