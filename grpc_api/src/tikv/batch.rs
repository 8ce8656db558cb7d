//! Serves a `BatchCommands` stream. Most gets are answered at once. Each other request, or each group
//! of puts, runs as a task of its own, and all responses that are ready share a message.
//!
//! A stream carries the requests of unrelated transactions, so the fate of one must not affect the others:
//!
//! | case | answer |
//! |---|---|
//! | a request breaks a limit | an error in its response |
//! | its outcome is unknown | a response without a command |
//! | the message itself is broken | a status, which ends the stream |
//!
//! client-go treats a response without a command as it does a lost one: it retries, and otherwise calls
//! the commit undetermined. The Region error `undetermined_result` would be unsafe, because versions
//! that predate it take every Region error to mean that nothing happened.
mod reader;

use super::health::Reporter;
use super::puts::{self, Put};
use super::{Request, Response, gets, start};
use crate::call::{Call, Client};
use crate::exchange::Exchange;
use crate::proto::tikvpb::{BatchCommandsResponse, batch_commands_response};
use futures::{FutureExt, StreamExt};
use reader::{Ids, Wave};
use std::future::{pending, ready};
use std::pin::pin;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::task::JoinSet;
use tonic::Status;
use troupe_actors::client::memory::MemoryShare;
use troupe_types::{Code, Moment};

/// No more responses are added to a message of this size.
const MESSAGE_BYTES: usize = 256 << 10;
/// The memory of a finished request, apart from the data in its response.
const ANSWER_BYTES: usize = 512;
/// How long other requests get to finish before an error ends the stream.
const DRAIN: Duration = Duration::from_secs(1);
/// While memory is short, a stream stops reading until a wave of this size has finished.
const LARGE_WAVE_BYTES: u64 = 1 << 20;
/// The longest such pause. The wave may be waiting for a lock that a later request releases.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// The position of a request in its message, and its response unless the outcome is unknown.
pub(super) type Answer = (usize, Option<Response>);

/// Responses that have not been encoded yet. They count towards their user's requests but not the
/// node's, so that a client that stops reading holds up no others.
struct Finished {
    answers: Vec<Answer>,
    ids: Ids,
    encoded_bytes: usize,
    _memory: Arc<MemoryShare>,
    _user_slot: Option<Arc<()>>,
}

impl Finished {
    fn new(
        answers: Vec<Answer>,
        ids: Ids,
        memory: Arc<MemoryShare>,
        user_slot: Option<Arc<()>>,
    ) -> Self {
        let responses = answers.iter().filter_map(|(_, response)| response.as_ref());
        let encoded_bytes: usize = responses.map(Response::encoded_len).sum();
        memory.hold((encoded_bytes + answers.len() * ANSWER_BYTES) as u64);
        Self { answers, ids, encoded_bytes, _memory: memory, _user_slot: user_slot }
    }
}

/// The requests of a stream that have not been answered.
struct Requests {
    client: Rc<Client>,
    running: JoinSet<Finished>,
    /// Finished before the ids at the end of their message have arrived.
    early: Vec<Finished>,
    /// The memory of the latest wave if it is large, and when the pause for it ends at the latest.
    large_wave: Option<(Weak<MemoryShare>, Moment)>,
}

pub(super) async fn serve(exchange: &mut Exchange) -> Result<(), Status> {
    exchange.start_stream();
    let (client, env) = (exchange.client.clone(), exchange.client.shared.env().clone());
    let mut waves = pin!(reader::waves(client.clone(), exchange.take_input()));
    let mut requests =
        Requests { client, running: JoinSet::new(), early: Vec::new(), large_wave: None };
    let (mut health, mut is_open, mut result, mut end) = (Reporter::default(), true, Ok(()), None);
    let until = async |moment: Option<Moment>| env.within(moment?, pending::<()>()).await;
    while is_open || !requests.running.is_empty() {
        let (mut message, pause) = (BatchCommandsResponse::default(), requests.paused_until());
        tokio::select! {
            biased;
            Some(first) = requests.running.join_next() => {
                let (mut next, mut bytes) = (Some(first), 0);
                while let Some(ended) = next {
                    let finished = ended.map_err(|_| Status::unknown("a request crashed"))?;
                    bytes += finished.encoded_bytes;
                    requests.answer(finished, &mut message);
                    next = if bytes < MESSAGE_BYTES { requests.running.try_join_next() } else { None };
                }
            }
            wave = waves.next(), if is_open && pause.is_none() => match wave {
                Some(Ok(wave)) => requests.accept(wave, &mut message).await,
                Some(Err(status)) => (result, is_open, end) = (Err(status), false, Some(env.now().after(DRAIN))),
                None => is_open = false,
            },
            _ = until(pause), if pause.is_some() => requests.large_wave = None,
            _ = until(end), if end.is_some() => break,
        }
        if !message.request_ids.is_empty() {
            health.attach(&env, &mut message);
            let sent = exchange.send(&message);
            drop(message);
            sent.await?;
        }
    }
    result.map_err(|status| {
        if requests.running.is_empty() && requests.early.is_empty() {
            return status;
        }
        Status::unknown(format!("earlier requests may still take effect: {}", status.message()))
    })
}

impl Requests {
    /// Returns when the stream reads again at the latest, if it should not now.
    fn paused_until(&self) -> Option<Moment> {
        let ((wave, end), parts) = (self.large_wave.as_ref()?, &self.client.shared.parts);
        let half = parts.config.limits.in_flight_bytes.bytes() / 2;
        (wave.strong_count() > 0 && parts.service.memory().bytes() > half).then_some(*end)
    }

    /// Adds responses to `message`, or keeps them until their ids are known.
    fn answer(&mut self, finished: Finished, message: &mut BatchCommandsResponse) {
        let Some(ids) = finished.ids.get() else { return self.early.push(finished) };
        for (position, cmd) in finished.answers {
            message.request_ids.push(ids[position]);
            message.responses.push(batch_commands_response::Response { cmd });
        }
    }

    /// Starts the requests of `wave`, and answers those that are refused or need no task.
    async fn accept(&mut self, wave: Wave, message: &mut BatchCommandsResponse) {
        let Wave { mut requests, refused: mut answers, memory, ids, .. } = wave;
        self.large_wave = (memory.bytes() >= LARGE_WAVE_BYTES)
            .then(|| (Arc::downgrade(&memory), self.client.shared.env().now().after(MAX_PAUSE)));
        if ids.get().is_some() {
            self.early.drain(..).for_each(|it| drop(self.running.spawn_local(ready(it))));
        }
        // The wave is charged last, so that its own size refuses none of its requests.
        let (bytes, already_running) = (self.client.received.take(), self.running.len());
        let mut is_over_rate = false;
        gets::answer_at_once(&self.client, &mut requests, &mut answers);
        for (position, request) in self.start_puts(requests, &memory, &ids) {
            match self.client.begin(Some(memory.clone())) {
                Ok(call) => self.spawn(call, &ids, |call| {
                    start(Ok(call), request).map(move |it| vec![(position, it.ok())])
                }),
                Err(error) => {
                    is_over_rate |= error.code == Code::RateLimited;
                    answers.push((position, start(Err(error), request).await.ok()));
                }
            }
        }
        // As with a unary call, a wave that is refused for its user's rate adds nothing to the debt.
        if self.running.len() > already_running || !is_over_rate {
            self.client.charge(bytes);
        }
        if answers.is_empty() {
            return;
        }
        let finish = |answers| Finished::new(answers, ids.clone(), memory.sibling(), None);
        let finished = finish(answers);
        if finished.encoded_bytes < MESSAGE_BYTES {
            return self.answer(finished, message);
        }
        // The answers of tasks are spread over messages that a client's default limit admits.
        for answer in finished.answers {
            self.running.spawn_local(ready(finish(vec![answer])));
        }
    }

    /// Starts the puts that can share a write, and returns all other requests.
    fn start_puts(
        &mut self,
        requests: Vec<(usize, Request)>,
        memory: &Arc<MemoryShare>,
        ids: &Ids,
    ) -> Vec<(usize, Request)> {
        if !requests.iter().any(|(_, it)| matches!(it, Request::RawPut(_))) {
            return requests;
        }
        let (mut puts, mut others) = (Vec::with_capacity(requests.len()), Vec::new());
        for (id, request) in requests {
            match request {
                Request::RawPut(request) => {
                    puts.push(Put { id, client: self.client.clone(), request })
                }
                other => others.push((id, other)),
            }
        }
        let answer = |(id, result): (usize, Result<_, _>)| (id, result.ok().map(Response::RawPut));
        for group in puts::group(puts) {
            match (group.len() > 1).then(|| self.client.try_begin(Some(memory.clone()))) {
                Some(Ok(call)) => self.spawn(call, ids, |call| {
                    group.write(call).map(move |all| all.into_iter().map(answer).collect())
                }),
                Some(Err(_)) | None => {
                    others.extend(group.into_puts().map(|it| (it.id, Request::RawPut(it.request))))
                }
            }
        }
        others
    }

    fn spawn<F: Future<Output = Vec<Answer>> + 'static>(
        &mut self,
        call: Call,
        ids: &Ids,
        work: impl FnOnce(Call) -> F,
    ) {
        let (ids, memory, slot) =
            (ids.clone(), call.options.memory.sibling(), call.user_slot.clone());
        self.running.spawn_local(work(call).map(|it| Finished::new(it, ids, memory, slot)));
    }
}
