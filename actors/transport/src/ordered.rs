//! Small, frequent calls share a long-lived stream, whose responses arrive in order. Each costs one
//! small message in each direction, instead of the headers and tasks of a separate RPC.
use super::channels::{Channels, Dialing, Way};
use super::port::TransportError;
use super::wire::proto::{self, node_client::NodeClient};
use futures::StreamExt;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

type Reply<C> = oneshot::Sender<Result<<C as Ordered>::Answer, TransportError>>;
type Queue<C> = mpsc::UnboundedSender<(C, Reply<C>)>;
type Opened<C> = Result<Response<Streaming<<C as Ordered>::Answer>>, Status>;

/// The streams of one connection. Once this is dropped, each ends after its last response.
#[derive(Default)]
pub(super) struct Streams {
    timestamps: Option<Queue<proto::PdCall>>,
    probes: Option<Queue<proto::ProbeCall>>,
}

/// A call that has a stream.
pub(super) trait Ordered: Sized + Send + 'static {
    type Answer: Send + 'static;

    fn queue(streams: &mut Streams) -> &mut Option<Queue<Self>>;

    fn open(
        client: NodeClient<Channel>,
        calls: Request<UnboundedReceiverStream<Self>>,
    ) -> impl Future<Output = Opened<Self>> + Send;
}

impl Ordered for proto::PdCall {
    type Answer = proto::PdAnswer;

    fn queue(streams: &mut Streams) -> &mut Option<Queue<Self>> {
        &mut streams.timestamps
    }

    async fn open(
        mut client: NodeClient<Channel>,
        calls: Request<UnboundedReceiverStream<Self>>,
    ) -> Opened<Self> {
        client.timestamps(calls).await
    }
}

impl Ordered for proto::ProbeCall {
    type Answer = proto::InspectAnswer;

    fn queue(streams: &mut Streams) -> &mut Option<Queue<Self>> {
        &mut streams.probes
    }

    async fn open(
        mut client: NodeClient<Channel>,
        calls: Request<UnboundedReceiverStream<Self>>,
    ) -> Opened<Self> {
        client.probes(calls).await
    }
}

impl Channels {
    /// Sends `call` on its stream over `way`, opening the stream if necessary.
    pub(super) async fn call_in_order<C: Ordered>(
        self: Arc<Self>,
        way: Way,
        call: C,
    ) -> Result<C::Answer, TransportError> {
        let (reply, answer) = oneshot::channel();
        self.with_connection(&way, |connection| {
            let slot = C::queue(&mut connection.streams);
            slot.take_if(|queue| queue.is_closed());
            let queue = slot.get_or_insert_with(|| {
                let (queue, calls) = mpsc::unbounded_channel();
                tokio::spawn(
                    self.clone().run_stream((way.clone(), connection.dialing.clone()), calls),
                );
                queue
            });
            // If the stream has just ended, this drops `reply`.
            let _ = queue.send((call, reply));
        });
        answer.await.unwrap_or_else(|_| Err(closed()))
    }

    /// Runs one stream until it ends, then fails all pending calls.
    async fn run_stream<C: Ordered>(
        self: Arc<Self>,
        (way, dialing): (Way, Dialing),
        mut calls: mpsc::UnboundedReceiver<(C, Reply<C>)>,
    ) {
        let mut waiting = VecDeque::new();
        let Err(error) = self.exchange((&way, dialing), &mut calls, &mut waiting).await else {
            return;
        };
        calls.close();
        waiting.extend(std::iter::from_fn(|| Some(calls.try_recv().ok()?.1)));
        for reply in waiting {
            let _ = reply.send(Err(error.clone()));
        }
    }

    async fn exchange<C: Ordered>(
        &self,
        (way, dialing): (&Way, Dialing),
        calls: &mut mpsc::UnboundedReceiver<(C, Reply<C>)>,
        waiting: &mut VecDeque<Reply<C>>,
    ) -> Result<(), TransportError> {
        let (sender, frames) = mpsc::unbounded_channel();
        let frames = self.identity().request(UnboundedReceiverStream::new(frames));
        let opened = C::open(dialing.await?.client, frames).await;
        let mut answers = opened.map_err(|status| self.failed(way, &status))?.into_inner();
        let mut is_wanted = true;
        while is_wanted || !waiting.is_empty() {
            tokio::select! {
                call = calls.recv(), if is_wanted => match call {
                    Some((call, reply)) => {
                        waiting.push_back(reply);
                        // Fails only if the stream has closed, which the other branch detects.
                        let _ = sender.send(call);
                    }
                    None => is_wanted = false,
                },
                answer = answers.next() => {
                    let answer = answer.ok_or_else(closed)?;
                    let answer = answer.map_err(|status| self.failed(way, &status))?;
                    if let Some(reply) = waiting.pop_front() {
                        let _ = reply.send(Ok(answer));
                    }
                }
            }
        }
        Ok(())
    }
}

fn closed() -> TransportError {
    TransportError::Broken { why: "the stream was closed".to_owned() }
}
