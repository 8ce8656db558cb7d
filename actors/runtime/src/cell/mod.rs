//! The cell: the generic shell around every actor.
//!
//! An actor implements [`ActorBehavior`] and has one [`Message`] type. actix only sees the [`Cell`] that wraps
//! it, so everything that actors have in common is implemented here:
//!
//! | file | what every actor gets |
//! |---|---|
//! | [`mailbox`] | admission control by depth and bytes, delivery classes, waking, ports |
//! | [`shell`] | tracing, deadlines, recording, end-of-batch flush, yielding |
//! | `tray` | delivery of many messages at once, and of those that can wait |
//! | [`recorder`], [`tape`] | a record of recent inputs, for crash reports and replays |
//!
//! ```text
//! sender ─ Mailbox::tell ─ admission ─► actix mailbox ─► Cell::handle ─► ActorBehavior::on ┐
//!                                                            ▲                   │ first of a batch
//!                                                            └── ActorBehavior::flush ◄───┘ (after all queued)
//! ```
//! `docs/internals/actors.md` defines the delivery rules. A panic stops only the cell it occurs in; see
//! [`crate::supervision`].
pub mod mailbox;
pub mod recorder;
pub mod shell;
pub mod slot;
pub mod tape;
mod tray;

pub use mailbox::{Mailbox, Port, Refused};
pub use shell::{Cell, Cx};

use std::convert::Infallible;
use tokio::sync::oneshot;

/// How a message is delivered when the receiver is busy or down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// Always queued. The number in flight is bounded by the credits of the originating requests.
    Must,
    /// Dropped and counted when the mailbox is full; the sender re-sends on its own.
    Droppable,
    /// A request: rejected when the mailbox is full, and not handled once its deadline has passed.
    Ask,
}

/// Everything that one actor accepts: usually an enum, and where possible its core's input.
pub trait Message: Send + 'static {
    /// Returns the name in traces, metrics and recordings, and the delivery class.
    fn label(&self) -> (&'static str, Delivery);

    /// Returns the size to count against the mailbox's byte limit.
    fn bytes(&self) -> usize {
        0
    }

    /// Returns whether the message wakes a sleeping actor. Otherwise it is dropped silently.
    fn wakes(&self) -> bool {
        true
    }

    /// Returns a bit by which the actor may [defer](Cx::defer) this message, or 0. Not for requests.
    fn topic(&self) -> u8 {
        0
    }

    /// Returns a short description for traces, where the name alone is not enough.
    fn about(&self) -> &'static str {
        ""
    }

    /// Returns two numbers for the flight recorder, such as an index and a term.
    fn detail(&self) -> [u64; 2] {
        [0, 0]
    }

    /// Called instead of the handler if the deadline passed while the message was queued.
    fn expire(self)
    where
        Self: Sized,
    {
    }

    /// Called instead of the handler if the actor stopped or crashed while the message was queued.
    /// It may run on the sender's thread, so it must not block or panic.
    fn discard(self)
    where
        Self: Sized,
    {
    }
}

/// For actors that run on timers alone.
impl Message for Infallible {
    fn label(&self) -> (&'static str, Delivery) {
        match *self {}
    }
}

/// An actor: its kind, its message handler and its lifecycle hooks.
pub trait ActorBehavior: Sized + Unpin + 'static {
    /// Label in the registry and in metrics.
    const KIND: &'static str;
    /// Whether all replicas of a Store send to this actor. With turns no longer than theirs, it would
    /// fall ever further behind once thousands are awake.
    const IS_SHARED: bool = false;
    /// Whether the messages that arrive between two turns are delivered as one. The actor does not yield
    /// between them, so its handler must do little more than queue them.
    const GATHERS: bool = false;
    type Message: Message;

    /// Handles a message, typically by stepping the core and performing its outputs.
    fn on(&mut self, message: Self::Message, cx: &mut Cx<'_, Self>);

    /// Called once, before the first message.
    fn started(&mut self, _cx: &mut Cx<'_, Self>) {}

    /// Called after each batch of messages, to send the batch's output.
    fn flush(&mut self, _cx: &mut Cx<'_, Self>) {}

    /// Called when a timer set with [`Cx::wake_after`] fires.
    fn wake(&mut self, _token: u64, _cx: &mut Cx<'_, Self>) {}
}

/// The reply slot of a request. Dropping it signals to the caller that the actor is gone.
pub struct ReplyTo<T>(Sink<T>);

enum Sink<T> {
    Channel(oneshot::Sender<T>),
    Call(Call<T>),
}

/// A callback that runs exactly once: with the reply, or with `None` if the slot is dropped.
struct Call<T>(Option<Box<dyn FnOnce(Option<T>) + Send>>);

impl<T> Drop for Call<T> {
    fn drop(&mut self) {
        if let Some(call) = self.0.take() {
            call(None);
        }
    }
}

impl<T> std::fmt::Debug for ReplyTo<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ReplyTo")
    }
}

/// A replay has nobody to reply to, so the slot is recorded as `()`.
impl<T> serde::Serialize for ReplyTo<T> {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_unit()
    }
}

impl<T> ReplyTo<T> {
    /// Creates a reply slot and its receiver.
    #[must_use]
    pub fn channel() -> (Self, oneshot::Receiver<T>) {
        let (sender, receiver) = oneshot::channel();
        (Self(Sink::Channel(sender)), receiver)
    }

    /// Creates a reply slot that calls `then` with the reply, or with `None` if it is dropped.
    /// `then` runs on the replying thread, so it must not block or panic.
    #[must_use]
    pub fn calling(then: impl FnOnce(Option<T>) + Send + 'static) -> Self {
        Self(Sink::Call(Call(Some(Box::new(then)))))
    }

    /// Sends the reply. Does nothing if the caller is no longer waiting.
    pub fn send(self, answer: T) {
        match self.0 {
            Sink::Channel(sender) => {
                let _ = sender.send(answer);
            }
            Sink::Call(mut call) => {
                if let Some(then) = call.0.take() {
                    then(Some(answer));
                }
            }
        }
    }

    /// Returns whether the receiver has been dropped.
    #[must_use]
    pub fn is_abandoned(&self) -> bool {
        match &self.0 {
            Sink::Channel(sender) => sender.is_closed(),
            Sink::Call(_) => false,
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
