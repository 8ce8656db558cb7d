//! Executes an ingestion: like a one-phase commit, but its files are built on threads of their own.
use super::super::core::max_ts::may_choose_commit_ts;
use super::super::core::{Input, Task};
use super::super::messages::SchedulerMessage::Core;
use super::{Attempt, Executor, Job, Publication, Refusal};
use std::collections::BTreeMap;
use std::sync::Arc;
use troupe_runtime::cell::ReplyTo;
use troupe_runtime::env::Worker;
use troupe_runtime::trace;
use troupe_storage::txn::{Executed, IngestPlan, TxnContext, fence};
use troupe_storage::{StorageError, failure};
use troupe_transport::node::PdCaller;
use troupe_types::error::{BusyReason, NotReadyReason};
use troupe_types::ingest::{IngestRow, Piece};
use troupe_types::pd::PdRequest;
use troupe_types::txn::{LockInfo, LockKind, TxnCommand};
use troupe_types::{RegionError, Timestamp};

impl Executor {
    /// Builds the files of `job` on `builder`, and proposes them.
    pub(crate) async fn ingest(
        self: Arc<Self>,
        job: Job,
        builder: Arc<dyn Worker>,
        pd: Arc<dyn PdCaller>,
    ) {
        let (executor, (reply, built)) = (self.clone(), ReplyTo::<(Job, Attempt)>::channel());
        builder.run(Box::new(move || {
            executor.run_one(job, Self::build, |job, attempt| reply.send((job, attempt)));
        }));
        let Ok((job, attempt)) = built.await else { return };
        // A pessimistic writer may have to commit above these rows, so the oracle must first reach
        // their timestamp. That is at most one above a timestamp that it has issued.
        let deadline = self.env.now().after(super::super::actor::PD_TIMEOUT);
        if pd.call(PdRequest::Timestamps { count: 1 }, deadline).await.is_ok() {
            return trace::with(job.task.waiter.current.clone(), || self.conclude(job, attempt));
        }
        drop(attempt);
        let (region, why) = (job.task.target.region, NotReadyReason::TimestampUnchecked);
        let error = RegionError::NotReady { region, why };
        self.end(job.task.waiter, Core(Input::NoEffect(job.id)), Err(error));
    }

    fn build(&self, job: &Job) -> Result<Attempt, Refusal> {
        let Task { command, target, deadline, .. } = &job.task;
        let TxnCommand::Ingest(piece) = &**command else { unreachable!("only a piece is built") };
        let (region, store, is_raw) = (target.region, self.store, piece.span.is_raw());
        if self.env.now() >= *deadline {
            return Err(RegionError::DeadlineExceeded.into());
        }
        let handle =
            self.router.get(region).ok_or(RegionError::RegionNotFound { region, store })?;
        let (tenure, fence) = self.admit(&handle, &job.task)?;
        if let Some(start_ts) = fence {
            return Err(Refusal::Txn(fence::conflict(start_ts, command, &piece.span.start)));
        }
        if !is_raw && !may_choose_commit_ts(job.memory.synced, tenure) {
            return Err(Refusal::NotSynced(tenure));
        }
        if !is_raw && !self.safe_point.knows_gc() {
            return Err(
                RegionError::NotReady { region, why: NotReadyReason::SafePointUnknown }.into()
            );
        }
        let rows = piece.unpack().map_err(|what| RegionError::Malformed { what: what.into() })?;
        let publication = self.publish_rows(piece, &rows);
        // This must come after publishing; see `concurrency.rs`.
        let max_ts = self.concurrency.max_ts();
        let (leader, nothing) = (self.snapshot(handle, tenure)?, BTreeMap::new());
        let context = TxnContext {
            snapshot: &*leader.snapshot,
            memory: if job.memory.term == tenure.term { &job.memory.locks } else { &nothing },
            max_ts,
            may_remember: false,
            gc_safe_point: self.safe_point.gc(),
        };
        let plan = IngestPlan::new(piece, &rows, &context).map_err(failure::malformed_or_fatal)?;
        let plan = plan.map_err(Refusal::Txn)?;
        self.check_safe_point(job)?;
        let built = plan.command(&*self.engine).map_err(|error| self.cannot_build(&error))?;
        let executed = Executed { result: Some(Ok(plan.reply())), ..Executed::default() };
        Ok(Attempt { leader, executed, publication, built: built.map(Box::new) })
    }

    /// Publishes one lock for all transactional `rows`. A reader that meets it asks for its status, and
    /// so waits for the latch. The lock has expired by then, and the reader tries again at once.
    fn publish_rows(&self, piece: &Piece, rows: &[IngestRow]) -> Publication {
        let keys = Vec::from_iter((!piece.span.is_raw()).then(|| piece.span.start.clone()));
        if let Some(first) = keys.first() {
            let lock = LockInfo {
                key: first.clone(),
                primary: first.clone(),
                start_ts: piece.terms.attempt_ts,
                kind: LockKind::Put,
                ttl_ms: 0,
                txn_size: 1,
                for_update_ts: Timestamp::ZERO,
                min_commit_ts: Timestamp::ZERO,
                use_async_commit: false,
                secondaries: Vec::new(),
            };
            self.concurrency.publish_run(lock, rows.iter().map(|row| row.key.clone()).collect());
        }
        Publication { concurrency: self.concurrency.clone(), keys }
    }

    fn cannot_build(&self, error: &StorageError) -> RegionError {
        if matches!(error, StorageError::DiskFull) {
            return RegionError::DiskFull { store: self.store };
        }
        tracing::warn!(store = %self.store, %error, "cannot build a file to ingest");
        RegionError::ServerIsBusy { what: BusyReason::TxnScheduler, backoff_ms: 500 }
    }
}
