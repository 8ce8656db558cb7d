//! Merges single-timestamp requests: those that arrive while a batch is in flight form the next.
//!
//! A dedicated task sends the batches. If one of the callers sent them, all the others would stall
//! whenever its thread was busy.
//!
//! If PD is far, waiting for the previous batch would add half a round trip on average. Batches then
//! leave at short intervals, and several are in flight.
use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, oneshot};
use troupe_runtime::env::Spawner;
use troupe_runtime::shard::thread_beside_main;
use troupe_types::pd::{MAX_TIMESTAMPS, PdError, PdReply, PdRequest, PdResult};
use troupe_types::{Moment, Timestamp};

/// Maximum number of queued callers.
const MAX_WAITING: usize = 1 << 16;
/// The most batches in flight to a far PD. They are spread evenly over the round trip.
const MAX_BATCHES: u32 = 32;

/// What it takes to keep several batches in flight.
pub(super) struct Pipeline {
    pub(super) spawner: Arc<dyn Spawner>,
    /// Returns the round trip to PD's leader if that is far.
    pub(super) distance: Box<dyn Fn() -> Option<Duration> + Send>,
}

/// A caller waiting for a timestamp.
struct Waiter {
    deadline: Moment,
    reply: oneshot::Sender<PdResult>,
}

/// A handle to the request queue. Cheap to clone; the task exits when the last clone is dropped.
#[derive(Clone)]
pub struct Merger(mpsc::Sender<Waiter>);

impl Merger {
    /// Starts the task on the caller's arbiter. `ask` sends a request to the PD leader.
    pub fn start(
        spawner: &dyn Spawner,
        ask: impl Fn(PdRequest, Moment) -> BoxFuture<'static, PdResult> + 'static,
    ) -> Self {
        let (waiters, queue) = mpsc::channel(MAX_WAITING);
        spawner.spawn_local(Box::pin(serve(queue, ask, None)));
        Self(waiters)
    }

    /// Like [`Merger::start`], on an actor thread that PD and the Stores do not delay, if there is one.
    pub(super) fn start_beside_main(
        pipeline: Pipeline,
        ask: impl Fn(PdRequest, Moment) -> BoxFuture<'static, PdResult> + Send + 'static,
    ) -> Self {
        let ((waiters, queue), spawner) = (mpsc::channel(MAX_WAITING), pipeline.spawner.clone());
        let thread = thread_beside_main(&*spawner, 0);
        spawner.spawn_at(thread, Box::new(move || Box::pin(serve(queue, ask, Some(pipeline)))));
        Self(waiters)
    }

    /// Requests a timestamp allocated after this call. The channel closes without a reply if the
    /// queue is full or the node is shutting down.
    pub fn ask(&self, deadline: Moment) -> oneshot::Receiver<PdResult> {
        let (reply, answer) = oneshot::channel();
        // On failure the sender is dropped, which notifies the caller.
        let _ = self.0.try_send(Waiter { deadline, reply });
        answer
    }
}

async fn serve(
    mut queue: mpsc::Receiver<Waiter>,
    ask: impl Fn(PdRequest, Moment) -> BoxFuture<'static, PdResult>,
    pipeline: Option<Pipeline>,
) {
    let (mut batch, room) = (Vec::new(), Arc::new(Semaphore::new(MAX_BATCHES as usize)));
    while queue.recv_many(&mut batch, MAX_TIMESTAMPS as usize).await > 0 {
        batch.retain(|waiter| !waiter.reply.is_closed());
        let Some(deadline) = batch.iter().map(|waiter| waiter.deadline).max() else { continue };
        let count = u32::try_from(batch.len()).unwrap_or(MAX_TIMESTAMPS);
        let answer = ask(PdRequest::Timestamps { count }, deadline);
        let far = pipeline.as_ref().and_then(|it| Some((&it.spawner, (it.distance)()?)));
        let Some((spawner, round_trip)) = far else {
            hand_out(&answer.await, &mut batch);
            continue;
        };
        let (mut batch, place) = (std::mem::take(&mut batch), room.clone().acquire_owned().await);
        spawner.spawn_local(Box::pin(async move {
            hand_out(&answer.await, &mut batch);
            drop(place);
        }));
        spawner.sleep(round_trip / MAX_BATCHES).await;
    }
}

fn hand_out(answer: &PdResult, batch: &mut Vec<Waiter>) {
    for (before, waiter) in (0..).zip(batch.drain(..)) {
        // The caller may have stopped waiting.
        let _ = waiter.reply.send(share(answer.clone(), before));
    }
}

/// Extracts the timestamp for the caller at index `before` from a merged response.
fn share(answer: PdResult, before: u32) -> PdResult {
    match answer? {
        PdReply::Timestamps { last, count } if before < count => {
            let behind = u64::from(count - before - 1);
            Ok(PdReply::Timestamps { last: Timestamp(last.get() - behind), count: 1 })
        }
        other => {
            let why = format!("unexpected response from the Placement Driver: {other:?}");
            Err(PdError::Unavailable { why })
        }
    }
}
