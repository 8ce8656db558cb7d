//! Runs each request of a `BatchCommands` stream as a task of its own, and sends all responses that
//! are ready in one message. An unknown outcome ends the stream, which is the only way to report it to every client.
use super::{Response, start};
use crate::exchange::Exchange;
use crate::proto::tikvpb::{BatchCommandsRequest, BatchCommandsResponse, batch_commands_response};
use prost::Message;
use std::time::Duration;
use tokio::task::JoinSet;
use tonic::Status;

/// Maximum number of requests in one message. Clients send up to 128 by default.
const MAX_REQUESTS: usize = 4096;
/// No more responses are added to a message of this size.
const MESSAGE_BYTES: usize = 256 << 10;
/// How long other requests get to finish before an unknown outcome ends the stream.
const DRAIN: Duration = Duration::from_secs(1);

impl BatchCommandsResponse {
    fn add(&mut self, id: u64, cmd: Response) {
        self.request_ids.push(id);
        self.responses.push(batch_commands_response::Response { cmd: Some(cmd) });
    }
}

pub(super) async fn serve(exchange: &mut Exchange) -> Result<(), Status> {
    exchange.start_stream();
    let (mut running, mut is_open) = (JoinSet::new(), true);
    let (env, mut result, mut end) = (exchange.client.shared.env().clone(), Ok(()), None);
    while is_open || !running.is_empty() {
        let mut ready = BatchCommandsResponse::default();
        tokio::select! {
            biased;
            Some(first) = running.join_next() => {
                let mut bytes = 0;
                for ended in [first].into_iter().chain(std::iter::from_fn(|| running.try_join_next())) {
                    let (id, response, _slot) = ended.map_err(|_| Status::unknown("a request crashed"))?;
                    match response {
                        Ok(response) => ready.add(id, response),
                        Err(status) => (result, is_open, end) = (Err(status), false, end.or(Some(env.now().after(DRAIN)))),
                    }
                    bytes += ready.responses.last().map_or(0, Message::encoded_len);
                    if bytes >= MESSAGE_BYTES {
                        break;
                    }
                }
            }
            received = exchange.receive(), if is_open => {
                let Some((batch, message)) = received? else {
                    is_open = false;
                    continue;
                };
                for (id, request) in requests(batch)? {
                    let call = exchange.client.begin(Some(message.clone()));
                    // A call counts as in progress until its response has been encoded.
                    let slot = call.as_ref().ok().map(|it| it.slot.clone());
                    let response = start(call, request);
                    match slot {
                        Some(slot) => drop(running.spawn_local(async move {
                            let response = response.await;
                            slot.memory.hold(response.as_ref().map_or(0, Response::encoded_len) as u64);
                            (id, response, slot)
                        })),
                        None => ready.add(id, response.await?),
                    }
                }
            }
            _ = async { env.within(end?, std::future::pending::<()>()).await }, if end.is_some() => break,
        }
        if !ready.request_ids.is_empty() {
            let sent = exchange.send(&ready);
            drop(ready);
            sent.await?;
        }
    }
    result
}

fn requests(
    batch: BatchCommandsRequest,
) -> Result<impl Iterator<Item = (u64, super::Request)>, Status> {
    let BatchCommandsRequest { requests, request_ids } = batch;
    if requests.len() != request_ids.len() || requests.len() > MAX_REQUESTS {
        return Err(Status::invalid_argument(format!(
            "a batch needs one id for each of at most {MAX_REQUESTS} requests"
        )));
    }
    if requests.iter().any(|it| it.cmd.is_none()) {
        return Err(crate::gateway::unimplemented());
    }
    Ok(request_ids.into_iter().zip(requests.into_iter().filter_map(|it| it.cmd)))
}
