//! Timestamp requests use one long-lived stream per address, with responses in order. Each costs one
//! small message in each direction instead of a separate RPC.
use super::channels::{Channels, Way};
use super::grpc::decode_answer;
use super::link::actor::LinkParts;
use super::port::TransportError;
use super::runtime::{Identity, NetRuntime};
use super::wire::proto;
use futures::StreamExt;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::UnboundedReceiverStream;
use troupe_types::pd::PdResult;

type Reply = oneshot::Sender<Result<PdResult, TransportError>>;
type PdCallSender = mpsc::UnboundedSender<(proto::PdCall, Reply)>;

/// A node's open timestamp streams. Cheap to clone.
#[derive(Clone)]
pub(super) struct TimestampStreams {
    runtime: NetRuntime,
    identity: Identity,
    channels: Arc<Channels>,
    open: Arc<Mutex<BTreeMap<Way, PdCallSender>>>,
}

impl TimestampStreams {
    pub(super) fn new(parts: &LinkParts, channels: Arc<Channels>) -> Self {
        let (runtime, identity) = (parts.runtime.clone(), parts.identity.clone());
        Self { runtime, identity, channels, open: Arc::default() }
    }

    /// Sends `call` on the stream over `way`, opening the stream if necessary.
    pub(super) fn call(
        &self,
        way: Way,
        call: proto::PdCall,
    ) -> impl Future<Output = Result<PdResult, TransportError>> + Send + 'static {
        let asks = self.asks(&way);
        async move {
            let (reply, answer) = oneshot::channel();
            let gone = || TransportError::Broken { why: "the timestamp stream ended".to_owned() };
            asks.send((call, reply)).map_err(|_| gone())?;
            answer.await.unwrap_or_else(|_| Err(gone()))
        }
    }

    /// Ends the streams through relays that `is_current` no longer names.
    pub(super) fn close_old_tunnels(&self, is_current: impl Fn(&Way) -> bool) {
        self.open.lock().retain(|way, _| way.via.is_none() || is_current(way));
    }

    fn asks(&self, way: &Way) -> PdCallSender {
        let mut open = self.open.lock();
        if let Some(asks) = open.get(way).filter(|asks| !asks.is_closed()) {
            return asks.clone();
        }
        let (asks, queue) = mpsc::unbounded_channel();
        open.insert(way.to_owned(), asks.clone());
        let (channels, way) = (self.channels.clone(), way.clone());
        let identity = self.identity.clone();
        self.runtime.handle().spawn(async move { run(&channels, (&way, &identity), queue).await });
        asks
    }
}

/// Runs one stream until it breaks, then fails all pending requests.
async fn run(
    channels: &Arc<Channels>,
    (way, identity): (&Way, &Identity),
    mut queue: mpsc::UnboundedReceiver<(proto::PdCall, Reply)>,
) {
    let fail_all = |queue: &mut mpsc::UnboundedReceiver<(proto::PdCall, Reply)>, error| {
        queue.close();
        while let Ok((_, reply)) = queue.try_recv() {
            let _ = reply.send(Err(TransportError::clone(&error)));
        }
    };
    let mut client = match channels.client(way).await {
        Ok(client) => client,
        Err(error) => return fail_all(&mut queue, error),
    };
    let (sender, frames) = mpsc::unbounded_channel();
    let frames = UnboundedReceiverStream::new(frames);
    let mut answers = match client.timestamps(identity.request(frames)).await {
        Ok(answers) => answers.into_inner(),
        Err(status) => return fail_all(&mut queue, channels.failed(way, &status)),
    };
    let mut waiting = std::collections::VecDeque::<Reply>::new();
    let error = loop {
        tokio::select! {
            ask = queue.recv() => {
                let Some((call, reply)) = ask else { return };
                waiting.push_back(reply);
                // Fails only if the stream has closed, which the other branch detects.
                let _ = sender.send(call);
            }
            answer = answers.next() => match answer {
                Some(Ok(answer)) => {
                    if let Some(reply) = waiting.pop_front() {
                        let _ = reply.send(decode_answer(&answer.answer));
                    }
                }
                Some(Err(status)) => break channels.failed(way, &status),
                None => break TransportError::Broken { why: "the stream was closed".to_owned() },
            },
        }
    };
    for reply in waiting {
        let _ = reply.send(Err(error.clone()));
    }
    fail_all(&mut queue, error);
}
