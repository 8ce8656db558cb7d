//! Runs each request of a `BatchCommands` stream, or each group of puts, as a task of its own, and sends all
//! responses that are ready in one message. An unknown outcome ends the stream, which is the only way to
//! report it to every client.
use super::puts::{self, Put};
use super::{Request, Response, start};
use crate::call::{Call, Client};
use crate::exchange::{Exchange, Received};
use crate::proto::tikvpb::{BatchCommandsRequest, BatchCommandsResponse, batch_commands_response};
use bytes::{Buf, BufMut};
use futures::FutureExt;
use prost::encoding::{DecodeContext, WireType, skip_field};
use prost::{DecodeError, Message};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tonic::{Code, Status};
use troupe_actors::client::memory::MemoryShare;

/// Maximum number of requests in one message. Clients send up to 128 by default.
const MAX_REQUESTS: usize = 4096;
/// No more responses are added to a message of this size.
const MESSAGE_BYTES: usize = 256 << 10;
/// The memory of a finished request, apart from the data in its response.
const ANSWER_BYTES: usize = 512;
/// How long other requests get to finish before an error ends the stream.
const DRAIN: Duration = Duration::from_secs(1);

/// The id of a request, and its response.
type Answer = (u64, Result<Response, Status>);
type Running = JoinSet<Finished>;

/// Responses that have not been encoded yet. They count towards their user's requests but not the
/// node's, so that a client that stops reading holds up no others.
struct Finished {
    answers: Vec<Answer>,
    _memory: Arc<MemoryShare>,
    _user_slot: Option<Arc<()>>,
}

/// A batch that skips requests beyond the limit. A decoded request takes 300 bytes, even if it is empty.
#[derive(Default)]
struct LimitedBatch(BatchCommandsRequest);

impl Message for LimitedBatch {
    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        input: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        if self.0.requests.len() > MAX_REQUESTS {
            return skip_field(wire_type, tag, input, context);
        }
        self.0.merge_field(tag, wire_type, input, context)
    }

    fn encode_raw(&self, output: &mut impl BufMut) {
        self.0.encode_raw(output);
    }

    fn encoded_len(&self) -> usize {
        self.0.encoded_len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}

impl BatchCommandsResponse {
    /// Returns the size of the response.
    fn add(&mut self, id: u64, cmd: Response) -> usize {
        let bytes = cmd.encoded_len();
        self.request_ids.push(id);
        self.responses.push(batch_commands_response::Response { cmd: Some(cmd) });
        bytes
    }
}

pub(super) async fn serve(exchange: &mut Exchange) -> Result<(), Status> {
    exchange.start_stream();
    let (mut running, mut is_open) = (Running::new(), true);
    let (env, mut result, mut end) = (exchange.client.shared.env().clone(), Ok(()), None);
    while is_open || !running.is_empty() {
        let mut ready = BatchCommandsResponse::default();
        tokio::select! {
            biased;
            Some(first) = running.join_next() => {
                let mut bytes = 0;
                for ended in [first].into_iter().chain(std::iter::from_fn(|| running.try_join_next())) {
                    let finished = ended.map_err(|_| Status::unknown("a request crashed"))?;
                    for (id, response) in finished.answers {
                        match response {
                            Ok(response) => bytes += ready.add(id, response),
                            Err(status) => (result, is_open, end) = (Err(status), false, end.or(Some(env.now().after(DRAIN)))),
                        }
                    }
                    if bytes >= MESSAGE_BYTES {
                        break;
                    }
                }
            }
            received = receive(exchange), if is_open => match received {
                Ok(Some(requests)) => ready = start_all(&exchange.client, requests, &mut running).await?,
                Ok(None) => is_open = false,
                Err(status) => {
                    // A message that ends the stream starts no call that would charge it.
                    exchange.client.charge(exchange.client.received.take());
                    (result, is_open, end) = (Err(status), false, Some(env.now().after(DRAIN)));
                }
            },
            _ = async { env.within(end?, std::future::pending::<()>()).await }, if end.is_some() => break,
        }
        if !ready.request_ids.is_empty() {
            let sent = exchange.send(&ready);
            drop(ready);
            sent.await?;
        }
    }
    result.map_err(|status| {
        if running.is_empty() || status.code() == Code::Unknown {
            return status;
        }
        Status::unknown(format!("earlier requests may still take effect: {}", status.message()))
    })
}

/// Returns the requests of the next message. Safe to cancel.
async fn receive(exchange: &mut Exchange) -> Result<Option<Received<Vec<(u64, Request)>>>, Status> {
    let Some((LimitedBatch(batch), memory)) = exchange.receive().await? else { return Ok(None) };
    // Refusing each request would take more memory.
    exchange.client.check_memory()?;
    Ok(Some((requests(batch)?, memory)))
}

/// Starts the requests of one message. Returns the responses to those that are refused.
async fn start_all(
    client: &Rc<Client>,
    (requests, message): Received<Vec<(u64, Request)>>,
    running: &mut Running,
) -> Result<BatchCommandsResponse, Status> {
    // The message is charged last, so that its own size refuses none of its requests.
    let (bytes, already_running) = (client.received.take(), running.len());
    let (mut puts, mut others) = (Vec::with_capacity(requests.len()), Vec::new());
    for (id, request) in requests {
        match request {
            Request::RawPut(request) => puts.push(Put { id, client: client.clone(), request }),
            other => others.push((id, other)),
        }
    }
    for group in puts::group(puts) {
        let answer = |(id, result): (u64, Result<_, _>)| (id, result.map(Response::RawPut));
        match (group.len() > 1).then(|| client.begin(Some(message.clone()))) {
            Some(Ok(call)) => spawn(running, call, |call| {
                group.write(call).map(move |all| all.into_iter().map(answer).collect())
            }),
            Some(Err(_)) | None => {
                others.extend(group.into_puts().map(|it| (it.id, Request::RawPut(it.request))))
            }
        }
    }
    let mut refused = Vec::new();
    for (id, request) in others {
        match client.begin(Some(message.clone())) {
            Ok(call) => {
                spawn(running, call, |call| start(Ok(call), request).map(move |it| vec![(id, it)]))
            }
            Err(error) => refused.push((id, request, error)),
        }
    }
    // As with a unary call, a message that is refused for its user's rate adds nothing to the debt.
    let is_over_rate =
        refused.first().is_some_and(|(.., it)| it.code == troupe_types::Code::RateLimited);
    if running.len() > already_running || !is_over_rate {
        client.charge(bytes);
    }
    let mut responses = BatchCommandsResponse::default();
    for (id, request, error) in refused {
        responses.add(id, start(Err(error), request).await?);
    }
    Ok(responses)
}

fn spawn<F: Future<Output = Vec<Answer>> + 'static>(
    running: &mut Running,
    call: Call,
    work: impl FnOnce(Call) -> F,
) {
    let (memory, _user_slot) = (call.options.memory.sibling(), call.user_slot.clone());
    running.spawn_local(work(call).map(|answers| {
        let responses = answers.iter().filter_map(|(_, response)| response.as_ref().ok());
        memory.hold(responses.map(|it| it.encoded_len() + ANSWER_BYTES).sum::<usize>() as u64);
        Finished { answers, _memory: memory, _user_slot }
    }));
}

fn requests(batch: BatchCommandsRequest) -> Result<Vec<(u64, Request)>, Status> {
    let BatchCommandsRequest { requests, request_ids } = batch;
    if requests.len() != request_ids.len() || requests.len() > MAX_REQUESTS {
        return Err(Status::invalid_argument(format!(
            "a batch needs one id for each of at most {MAX_REQUESTS} requests"
        )));
    }
    let all = request_ids.into_iter().zip(requests).map(|(id, request)| Some((id, request.cmd?)));
    all.collect::<Option<_>>().ok_or_else(crate::gateway::unimplemented)
}
