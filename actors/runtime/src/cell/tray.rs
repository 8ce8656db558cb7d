//! Holds the messages that reach an actor together, which costs much less than a delivery for each.
//!
//! An actor uses its tray in one of two ways:
//!
//! * One that [gathers](super::ActorBehavior::GATHERS) gets all messages through it. The first rings
//!   the [`Bell`], and the others join it until the actor answers.
//! * Any other actor may [defer](super::Cx::defer) some topics. Their messages wait here without a
//!   bell, and are handled just before its next input.
use super::Message;
use super::mailbox::Traced;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::Relaxed;

/// Deferred messages bypass admission, so only this many may wait.
const MAX_DEFERRED: usize = 16;

pub(super) struct Tray<M: Message> {
    messages: Mutex<Vec<Traced<M>>>,
    /// The deferred [topics](Message::topic). Cleared only under the lock.
    topics: AtomicU8,
}

impl<M: Message> Tray<M> {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self { messages: Mutex::default(), topics: AtomicU8::new(0) })
    }

    /// Adds `message`. Returns a bell if it is the first, which the caller must send to the actor.
    pub(super) fn gather(self: &Arc<Self>, message: Traced<M>) -> Option<Bell<M>> {
        let mut messages = self.messages.lock();
        messages.push(message);
        (messages.len() == 1).then(|| Bell(Some(self.clone())))
    }

    pub(super) fn defer(&self, topics: u8) {
        self.topics.store(topics, Relaxed);
    }

    pub(super) fn defers(&self, topic: u8) -> bool {
        self.topics.load(Relaxed) & topic != 0
    }

    /// Keeps `message` if its `topic` is still deferred, and returns it otherwise.
    pub(super) fn keep(&self, topic: u8, message: Traced<M>) -> Option<Traced<M>> {
        let mut messages = self.messages.lock();
        if !self.defers(topic) || messages.len() >= MAX_DEFERRED {
            return Some(message);
        }
        messages.push(message);
        None
    }

    /// Takes all messages, oldest first, and defers no more.
    pub(super) fn take(&self) -> Vec<Traced<M>> {
        let mut messages = self.messages.lock();
        self.topics.store(0, Relaxed);
        std::mem::take(&mut *messages)
    }
}

/// Tells an actor that its tray has messages. If the actor is gone, they are discarded with the bell.
pub(super) struct Bell<M: Message>(Option<Arc<Tray<M>>>);

impl<M: Message> Bell<M> {
    pub(super) fn answer(&mut self) -> Vec<Traced<M>> {
        self.0.take().map(|tray| tray.take()).unwrap_or_default()
    }
}

impl<M: Message> Drop for Bell<M> {
    fn drop(&mut self) {
        self.answer();
    }
}

impl<M: Message> actix::Message for Bell<M> {
    type Result = ();
}
