//! Divides a Store's scheduler by Region, into one actor for each actor thread.
//!
//! Two shards relate as two Stores do. When a split or merge moves a key, a command under the old
//! Region was either applied before the new one served the key, or has no effect. So no latch needs
//! to span shards. Such a doomed command may still publish locks, which is why each shard has its
//! own in the [`ConcurrencyManager`](super::ConcurrencyManager). Readers see those of all shards.
use super::actor::{SchedulerParts, start_shard};
use super::core::{Input, Load};
use super::{SchedulerHandle, SchedulerMessage};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use troupe_runtime::cell::{Port, ReplyTo};
use troupe_runtime::env::{Worker, spread};
use troupe_runtime::registry::ActorId;
use troupe_runtime::shard::Shard;
use troupe_types::request::{RegionReply, RegionResult};
use troupe_types::{Moment, RegionId};

/// Shards learn each other's bytes in steps of this size, so that small commands change no figure.
const LOAD_STEP_BYTES: usize = 256 << 10;

/// What the shards of a scheduler have in common. It survives their restarts.
pub(super) struct Common {
    /// The threads that build sorted files. They start with the first ingestion.
    pub(super) builder: OnceLock<Arc<dyn Worker>>,
    /// Sequence number of the last report to the deadlock detector, which orders them by Store.
    reports_sent: AtomicU64,
    pub(super) loads: Loads,
}

impl Common {
    pub(super) fn new(shards: usize, reports_sent: u64) -> Self {
        let (builder, loads) = (OnceLock::new(), Loads::new(shards));
        Self { builder, reports_sent: reports_sent.into(), loads }
    }

    pub(super) fn next_report(&self) -> u64 {
        self.reports_sent.fetch_add(1, Ordering::Relaxed) + 1
    }
}

/// The [`Load`] of each shard, as of its last command or batch.
pub(super) struct Loads(Vec<[AtomicUsize; 3]>);

impl Loads {
    fn new(shards: usize) -> Self {
        Self(Shard::all(shards).map(|_| Default::default()).collect())
    }

    /// Records that `shard` has the load `own`, and returns that of all others.
    pub(super) fn beside(&self, shard: Shard, own: Load) -> Load {
        let rounded = |bytes: usize| bytes - bytes % LOAD_STEP_BYTES;
        let own = [rounded(own.bytes), own.waits, rounded(own.wait_bytes)];
        let [bytes, waits, wait_bytes] = std::array::from_fn(|part| {
            let figure = &self.0[shard.index][part];
            // A store would take the cache line from all other shards, even if nothing changes.
            if figure.load(Ordering::Relaxed) != own[part] {
                figure.store(own[part], Ordering::Relaxed);
            }
            self.0.iter().map(|load| load[part].load(Ordering::Relaxed)).sum::<usize>() - own[part]
        });
        Load { bytes, waits, wait_bytes }
    }
}

/// Starts a Store's scheduler under `parent`. Must be called on the main thread.
#[must_use]
pub fn start(mut parts: SchedulerParts, parent: ActorId) -> SchedulerHandle {
    let count = parts.env.spawner.actor_threads();
    parts.options.store_lock_bytes /= count;
    // Reports start above the numbers used before the node restarted.
    let common = Arc::new(Common::new(count, parts.env.clock.unix().get() << 20));
    let start = |shard: Shard| {
        let concurrency = Arc::new(parts.concurrency.for_shard(shard.index));
        let parts = SchedulerParts { concurrency, ..parts.clone() };
        start_shard(parts, parent, shard, common.clone())
    };
    let (mut ports, flights): (Vec<_>, Vec<_>) = Shard::all(count).map(start).unzip();
    let port = if count == 1 { ports.remove(0) } else { front(ports) };
    SchedulerHandle { port, flights: flights.into() }
}

/// Returns a port that sends each message to the shard of its Region, or else asks all of them.
#[allow(clippy::result_large_err, reason = "a port returns the rejected message")]
fn front(shards: Vec<Port<SchedulerMessage>>) -> Port<SchedulerMessage> {
    Port::from_fn(move |message, deadline| {
        match message {
            SchedulerMessage::RememberedLocksQuery {
                region: None,
                range,
                max_ts,
                limit,
                reply,
            } => {
                let query = |reply| {
                    let (region, range) = (None, range.clone());
                    SchedulerMessage::RememberedLocksQuery { region, range, max_ts, limit, reply }
                };
                ask_all(&shards, deadline, query, move |locks| {
                    reply.send(locks.into_iter().flatten().take(limit).collect());
                });
            }
            SchedulerMessage::LockWaitsQuery { reply } => {
                let query = |reply| SchedulerMessage::LockWaitsQuery { reply };
                ask_all(&shards, deadline, query, move |waits| {
                    reply.send(waits.into_iter().flatten().collect());
                });
            }
            SchedulerMessage::WaitTagQuery { waiter, key, reply } => {
                let query =
                    |reply| SchedulerMessage::WaitTagQuery { waiter, key: key.clone(), reply };
                ask_all(&shards, deadline, query, move |tags| reply.send(found_tag(tags)));
            }
            message => {
                let shard = spread(region_of(&message).get(), shards.len());
                return shards[shard].tell_by(message, deadline);
            }
        }
        Ok(())
    })
}

fn region_of(message: &SchedulerMessage) -> RegionId {
    match message {
        SchedulerMessage::Core(Input::Submit(task)) => task.target.region,
        SchedulerMessage::Core(Input::Led { region, .. }) => region.id,
        SchedulerMessage::Core(Input::LeadLost { region, .. } | Input::Reopen(region))
        | SchedulerMessage::RememberedLocksQuery { region: Some(region), .. } => *region,
        SchedulerMessage::RememberedLocksQuery { region: None, .. }
        | SchedulerMessage::LockWaitsQuery { .. }
        | SchedulerMessage::WaitTagQuery { .. } => unreachable!("all shards are asked"),
        SchedulerMessage::Premature { .. }
        | SchedulerMessage::InDoubt(_)
        | SchedulerMessage::Core(
            Input::Done(..)
            | Input::NoEffect(_)
            | Input::Blocked(..)
            | Input::Deadlock(_)
            | Input::NotSynced { .. }
            | Input::TimestampAnswered { .. }
            | Input::Wake,
        ) => unreachable!("a shard's workers and tasks report to it directly"),
    }
}

/// Sends each shard a `query`, and calls `then` with all answers. Drops `then` if one is missing.
fn ask_all<T: Send + 'static>(
    shards: &[Port<SchedulerMessage>],
    deadline: Moment,
    query: impl Fn(ReplyTo<T>) -> SchedulerMessage,
    then: impl FnOnce(Vec<T>) + Send + 'static,
) {
    let (count, gathered) = (shards.len(), Arc::new(Mutex::new((Vec::new(), Some(then)))));
    for shard in shards {
        let gathered = gathered.clone();
        let reply = ReplyTo::calling(move |answer: Option<T>| {
            let (answers, then) = &mut *gathered.lock();
            answers.extend(answer);
            if let Some(then) = then.take_if(|_| answers.len() == count) {
                then(std::mem::take(answers));
            }
        });
        let _ = shard.tell_by(query(reply), deadline);
    }
}

/// Returns the answer of the shard in which the request waits. The others have an empty tag.
fn found_tag(answers: Vec<RegionResult>) -> RegionResult {
    let none = Ok(RegionReply::WaitTag(bytes::Bytes::new()));
    answers.into_iter().find(|answer| *answer != none).unwrap_or(none)
}

#[cfg(test)]
mod tests;
