//! A `BatchCommands` stream. Like client-go, it sends all requests queued for a store as one
//! message. It never waits for more requests.
use super::tikvpb::{BatchCommandsRequest, BatchedRequest};
use super::{Command, Reply, TikvClient, failed};
use crate::client::ClientError;
use futures::StreamExt;
use futures::channel::mpsc;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::oneshot;
use tonic::transport::Channel;

/// client-go's default `max-batch-size`.
const MAX_BATCH: usize = 128;

/// A stream to one store. It is not reopened: after a failure, every call fails.
pub(super) struct BatchStream {
    queue: mpsc::UnboundedSender<(u64, BatchedRequest)>,
    calls: Arc<Mutex<Calls>>,
}

#[derive(Default)]
struct Calls {
    last_id: u64,
    waiting: HashMap<u64, oneshot::Sender<Reply>>,
    /// Why the stream ended.
    failure: Option<String>,
}

impl BatchStream {
    pub(super) fn open(tikv: TikvClient<Channel>) -> Self {
        let (queue, queued) = mpsc::unbounded();
        let calls = Arc::new(Mutex::new(Calls::default()));
        let stream = Self { queue, calls: Arc::clone(&calls) };
        tokio::spawn(async move {
            let outcome = run(tikv, queued, &calls).await;
            let mut calls = lock(&calls);
            calls.failure = Some(match outcome {
                Ok(()) => "the server closed the BatchCommands stream".to_owned(),
                Err(error) => format!("BatchCommands failed: {error}"),
            });
            calls.waiting.clear();
        });
        stream
    }

    pub(super) async fn call(&self, command: Command) -> Result<Reply, ClientError> {
        let reply = self.enqueue(command).await;
        reply.map_err(|_| failed(lock(&self.calls).failure.as_deref().unwrap_or("unknown outcome")))
    }

    fn enqueue(&self, command: Command) -> oneshot::Receiver<Reply> {
        let (reply_tx, reply_rx) = oneshot::channel();
        let mut calls = lock(&self.calls);
        calls.last_id += 1;
        let (id, request) = (calls.last_id, BatchedRequest { command: Some(command) });
        if calls.failure.is_none() && self.queue.unbounded_send((id, request)).is_ok() {
            calls.waiting.insert(id, reply_tx);
        }
        reply_rx
    }
}

/// Sends the queued requests and delivers their responses, until the stream ends.
async fn run(
    mut tikv: TikvClient<Channel>,
    queued: mpsc::UnboundedReceiver<(u64, BatchedRequest)>,
    calls: &Mutex<Calls>,
) -> Result<(), ClientError> {
    let batches = queued.ready_chunks(MAX_BATCH).map(coalesce);
    // A batch of large values can exceed tonic's default limit.
    tikv = tikv.max_decoding_message_size(usize::MAX);
    let mut responses = tikv.batch_commands(batches).await?.into_inner();
    while let Some(batch) = responses.message().await? {
        let mut calls = lock(calls);
        for (id, response) in batch.request_ids.into_iter().zip(batch.responses) {
            let Some(reply_tx) = calls.waiting.remove(&id) else {
                return Err(failed(&format!("unexpected response to request {id}")));
            };
            if let Some(reply) = response.reply {
                let _ = reply_tx.send(reply);
            }
        }
    }
    Ok(())
}

fn coalesce(queued: Vec<(u64, BatchedRequest)>) -> BatchCommandsRequest {
    let (request_ids, requests) = queued.into_iter().unzip();
    BatchCommandsRequest { requests, request_ids }
}

fn lock(calls: &Mutex<Calls>) -> MutexGuard<'_, Calls> {
    calls.lock().unwrap_or_else(PoisonError::into_inner)
}
