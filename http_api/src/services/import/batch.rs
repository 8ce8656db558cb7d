//! Rows of an import that fit into one transaction or raw write.
use super::resume::Point;
use crate::error::{Problem, worst};
use crate::gate::call::Call;
use crate::services::space::Space;
use std::sync::Arc;
use std::time::Duration;
use troupe_actors::client::kv_service::{CallOptions, KvService, ServiceError};
use troupe_actors::client::memory::MemoryShare;
use troupe_types::command::{RawChange, RawChecksum, RawRow};
use troupe_types::footprint::ITEM_BYTES;
use troupe_types::key::PREFIX_LEN;
use troupe_types::txn::session::{OneShot, TxnOp};
use troupe_types::{Code, Footprint, UnixMillis};

const BATCH_ROWS: usize = 512;
/// A batch is sent once it reaches this size. A command holds 1 MiB, and the margin keeps the last row
/// from needing one of its own.
pub(super) const BATCH_BYTES: usize = (1 << 20) - (64 << 10);

#[derive(Default)]
pub(super) struct Batch {
    pub(super) rows: Vec<RawRow>,
    pub(super) sum: RawChecksum,
    pub(super) bytes: usize,
    /// All lines before this one are in earlier batches.
    pub(super) first_line: u64,
    /// What is written once this batch and all earlier ones are.
    pub(super) completes: Point,
}

/// The result of writing one or more batches.
#[derive(Default)]
pub(super) struct Outcome {
    /// Covers the acknowledged rows. After a failure, only their number is exact.
    pub(super) sum: RawChecksum,
    /// The error, and a line before which all rows of these batches were written.
    pub(super) failed: Option<(Problem, u64)>,
    /// Whether a run could not be ingested, as under an index or over many Regions.
    pub(super) was_unsuitable: bool,
}

impl Outcome {
    pub(super) fn failure(rows: u64, error: ServiceError, line: u64) -> Self {
        let sum = RawChecksum { rows, ..RawChecksum::default() };
        Self { sum, failed: Some((error.into(), line)), was_unsuitable: false }
    }
}

impl Batch {
    pub(super) fn add(&mut self, row: RawRow, line: u64) {
        if self.rows.is_empty() {
            self.first_line = line;
        }
        self.bytes += row.key.len() + row.value.len();
        self.sum.add(&row.key[PREFIX_LEN..], &row.value);
        self.rows.push(row);
    }

    pub(super) fn is_full(&self) -> bool {
        self.rows.len() >= BATCH_ROWS || self.bytes >= BATCH_BYTES
    }

    /// Like [`Self::write`], but first gives way to other clients.
    pub(super) async fn write_as_bulk(
        self,
        call: &Call,
        space: Space,
        memory: Arc<MemoryShare>,
    ) -> Outcome {
        let take_turn = async |options| call.service().bulk_turn(&self.rows[0].key, &options).await;
        let turn = as_bulk(call, &memory, take_turn).await;
        match turn {
            Ok(_turn) => self.write(call, space, memory).await,
            Err(error) => Outcome::failure(0, error, self.first_line),
        }
    }

    /// Writes the rows, which are charged to `memory`.
    pub(super) async fn write(
        self,
        call: &Call,
        space: Space,
        memory: Arc<MemoryShare>,
    ) -> Outcome {
        // Covers each row's result too. If a write had to ask for more, imports that share the whole
        // limit would block each other.
        memory.hold(self.rows.footprint() + self.rows.len() as u64 * ITEM_BYTES);
        let options = &CallOptions { memory, ..call.options() };
        let (service, rows) = (call.service(), self.rows.into_iter());
        let (written, failed) = match space {
            Space::Raw => {
                let change = |row: RawRow| {
                    (row.key, RawChange::Put { value: row.value, expires_at: row.expires_at })
                };
                let outcome = service.raw_write(rows.map(change).collect(), options).await;
                (outcome.written, (!outcome.failed.is_empty()).then(|| worst(outcome.failed)))
            }
            Space::Txn => {
                let now = space.now(call);
                commit(service, options, rows.map(|row| put(row, now)).collect()).await
            }
        };
        match failed {
            None => Outcome { sum: self.sum, ..Outcome::default() },
            Some(error) => Outcome::failure(written, error, self.first_line),
        }
    }
}

/// Runs `attempt`, and repeats it while bulk writes are paused: one compaction can outlast any timeout.
pub(super) async fn as_bulk<T>(
    call: &Call,
    memory: &Arc<MemoryShare>,
    mut attempt: impl AsyncFnMut(CallOptions) -> Result<T, ServiceError>,
) -> Result<T, ServiceError> {
    /// Bulk work is held back for other clients, so it gets several times the request's timeout.
    const TIMEOUTS: u32 = 4;
    const LONGEST_PAUSE: Duration = Duration::from_mins(10);
    let env = &call.state.parts.env;
    let give_up = env.now().after(LONGEST_PAUSE);
    loop {
        let (now, options) = (env.now(), call.options());
        let deadline = now.after(options.deadline.since(now) * TIMEOUTS);
        match attempt(CallOptions { memory: memory.clone(), deadline, ..options }).await {
            Err(error) if error.is_bulk_pause() && env.now() < give_up => {}
            outcome => return outcome,
        }
    }
}

/// The number of rows written, and the error, if any.
type Written = (u64, Option<ServiceError>);

/// Returns a step that writes `row`, with its expiry converted to a TTL relative to `now`.
fn put(row: RawRow, now: UnixMillis) -> TxnOp {
    let left = |end: UnixMillis| end.get().saturating_sub(now.get()).max(1);
    TxnOp::Put { key: row.key, value: row.value, ttl_ms: row.expires_at.map(left) }
}

/// Runs all steps in one transaction, retrying until the deadline if the node is busy.
async fn commit(service: &KvService, options: &CallOptions, then: Vec<TxnOp>) -> Written {
    const BACKOFF: Duration = Duration::from_millis(100);
    let count = then.len() as u64;
    let request = OneShot { then, ..OneShot::default() };
    loop {
        match service.txn_once(request.clone(), options).await {
            Ok(_) => return (count, None),
            Err(error)
                if error.code == Code::ServerBusy && service.env().now() < options.deadline =>
            {
                service.env().spawner.sleep(BACKOFF).await;
            }
            Err(error) => return (0, Some(error)),
        }
    }
}
