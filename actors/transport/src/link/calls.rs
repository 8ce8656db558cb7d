//! The in-flight table: forwarded requests that are awaiting a response.
use crate::TransportError;
use crate::link::core::Attempt;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::oneshot;
use troupe_types::request::RegionResult;

/// The remote node's response, or a transport error.
pub type CallResult = Result<RegionResult, TransportError>;

struct Waiting {
    /// The connection the request was sent on, if it has been sent.
    sent_on: Option<Attempt>,
    reply: oneshot::Sender<CallResult>,
}

/// One link's in-flight table. Responses go straight from the stream to the callers.
#[derive(Default)]
pub struct Calls {
    next: AtomicU64,
    waiting: Mutex<BTreeMap<u64, Waiting>>,
}

/// The caller's handle to a request. Dropping it cancels the request if it has not been sent yet.
pub struct PendingCall {
    calls: Arc<Calls>,
    pub id: u64,
    pub answer: oneshot::Receiver<CallResult>,
}

impl Calls {
    /// Registers a new request.
    pub fn open(self: &Arc<Self>) -> PendingCall {
        let id = self.next.fetch_add(1, Ordering::Relaxed) + 1;
        let (reply, answer) = oneshot::channel();
        self.waiting.lock().insert(id, Waiting { sent_on: None, reply });
        PendingCall { calls: self.clone(), id, answer }
    }

    /// Marks a request as about to be sent on connection `attempt`. Returns `false` if the caller has
    /// stopped waiting, in which case the request must not be sent.
    pub fn mark_sent(&self, id: u64, attempt: Attempt) -> bool {
        match self.waiting.lock().get_mut(&id) {
            Some(waiting) => {
                waiting.sent_on = Some(attempt);
                true
            }
            None => false,
        }
    }

    /// Delivers the response to the caller.
    pub fn complete(&self, id: u64, result: RegionResult) {
        self.end(id, Ok(result));
    }

    /// Fails a request that was never sent.
    pub fn fail_unsent(&self, id: u64, why: &str) {
        self.end(id, Err(TransportError::Unreachable { why: why.to_owned() }));
    }

    /// Fails a request that was sent but whose response was lost.
    pub fn break_one(&self, id: u64, why: &str) {
        self.end(id, Err(TransportError::Broken { why: why.to_owned() }));
    }

    fn end(&self, id: u64, result: CallResult) {
        let waiting = self.waiting.lock().remove(&id);
        if let Some(waiting) = waiting {
            let _ = waiting.reply.send(result);
        }
    }

    /// Fails every request sent on the lost connection `attempt`. Their outcomes are unknown.
    pub fn break_sent(&self, attempt: Attempt, why: &str) {
        let lost: Vec<Waiting> = {
            let mut table = self.waiting.lock();
            let sent = table.iter().filter(|(_, call)| call.sent_on == Some(attempt));
            let ids: Vec<u64> = sent.map(|(id, _)| *id).collect();
            ids.into_iter().filter_map(|id| table.remove(&id)).collect()
        };
        for waiting in lost {
            let _ = waiting.reply.send(Err(TransportError::Broken { why: why.to_owned() }));
        }
    }

    /// Fails all requests because the link has stopped.
    pub fn break_all(&self, why: &str) {
        for waiting in std::mem::take(&mut *self.waiting.lock()).into_values() {
            let why = why.to_owned();
            let error = match waiting.sent_on {
                Some(_) => TransportError::Broken { why },
                None => TransportError::Unreachable { why },
            };
            let _ = waiting.reply.send(Err(error));
        }
    }

    /// Returns the number of pending requests.
    #[must_use]
    pub fn len(&self) -> usize {
        self.waiting.lock().len()
    }

    /// Returns whether no requests are pending.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl PendingCall {
    /// Stops waiting. Returns whether the remote node may still be working on the request.
    pub fn abandon(&self) -> bool {
        let waiting = self.calls.waiting.lock().remove(&self.id);
        waiting.is_some_and(|waiting| waiting.sent_on.is_some())
    }

    /// Stops waiting and returns an error that shows whether the request was sent.
    #[must_use]
    pub fn give_up(&self, why: &str) -> TransportError {
        let waiting = self.calls.waiting.lock().remove(&self.id);
        let why = why.to_owned();
        match waiting {
            Some(Waiting { sent_on: None, .. }) => TransportError::Unreachable { why },
            // A missing entry also counts as sent: its response is being delivered.
            Some(Waiting { sent_on: Some(_), .. }) | None => TransportError::Broken { why },
        }
    }
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        self.abandon();
    }
}
