//! Calls in both directions over one socket, as lines of JSON.
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::sync::{mpsc, oneshot};

#[derive(Serialize, Deserialize)]
enum Frame {
    Call(u64, Value),
    Answer(u64, Value),
}

type Call = (Value, oneshot::Sender<Value>);

/// Calls the other end. Cheap to clone.
#[derive(Clone)]
pub(super) struct Channel(mpsc::UnboundedSender<Call>);

/// The calls of a [`Channel`] that have yet to be sent.
pub(super) struct Outbox(mpsc::UnboundedReceiver<Call>);

pub(super) fn to_value(message: impl Serialize) -> Value {
    serde_json::to_value(message).expect("invariant: messages are plain data")
}

impl Channel {
    pub(super) fn new() -> (Self, Outbox) {
        let (sender, calls) = mpsc::unbounded_channel();
        (Self(sender), Outbox(calls))
    }

    /// Sends `message` at once. The answer is `None` if the other process has ended.
    pub(super) fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        message: Q,
    ) -> impl Future<Output = Option<A>> + use<Q, A> {
        let (reply, answer) = oneshot::channel();
        let _ = self.0.send((to_value(message), reply));
        async { serde_json::from_value(answer.await.ok()?).ok() }
    }
}

impl Outbox {
    /// Sends the calls, and passes those of the other end to `serve` in order, until the socket closes.
    pub(super) async fn run<Q: DeserializeOwned, F: Future<Output = Value>>(
        mut self,
        socket: std::os::unix::net::UnixStream,
        serve: impl Fn(Q) -> F,
    ) -> io::Result<()> {
        socket.set_nonblocking(true)?;
        let (input, mut output) = UnixStream::from_std(socket)?.into_split();
        let (frames, mut unsent) = mpsc::unbounded_channel();
        // Apart from reading, because both ends may be writing into a full socket.
        let write = async {
            while let Some(frame) = unsent.recv().await {
                output.write_all(format!("{}\n", to_value(frame)).as_bytes()).await?;
            }
            Ok(())
        };
        let read = async {
            let (mut lines, mut served) = (BufReader::new(input).lines(), FuturesUnordered::new());
            let (mut waiting, mut next) = (BTreeMap::<u64, oneshot::Sender<Value>>::new(), 0);
            loop {
                tokio::select! {
                    Some((message, reply)) = self.0.recv() => {
                        next += 1;
                        waiting.insert(next, reply);
                        let _ = frames.send(Frame::Call(next, message));
                    }
                    Some(answer) = served.next() => drop(frames.send(answer)),
                    line = lines.next_line() => {
                        let Some(line) = line? else { return Ok(()) };
                        match serde_json::from_str(&line)? {
                            Frame::Call(id, message) => {
                                let answer = serve(serde_json::from_value(message)?);
                                served.push(async move { Frame::Answer(id, answer.await) });
                            }
                            Frame::Answer(id, answer) => {
                                drop(waiting.remove(&id).map(|reply| reply.send(answer)));
                            }
                        }
                    }
                }
            }
        };
        tokio::select! {
            result = write => result,
            result = read => result,
        }
    }
}
