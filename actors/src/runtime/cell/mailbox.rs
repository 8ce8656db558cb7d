//! Mailboxes with admission control, and ports: typed senders that hide the receiver.
use super::{ActorBehavior, Cell, Delivery, Message};
use crate::runtime::registry::{ActorEntry, ActorId, ActorState};
use crate::runtime::trace;
use actix::Addr;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use troupe_types::{Generation, Moment, TraceTags};

/// Metadata attached to every message.
#[derive(Clone, Debug)]
pub struct Header {
    pub from: ActorId,
    pub sent: Moment,
    /// The message is not handled after this time.
    pub deadline: Moment,
    pub tags: TraceTags,
}

/// A message and its header, as delivered by actix.
pub struct Traced<M> {
    pub(super) message: M,
    pub(super) header: Header,
}

impl<M: Message> actix::Message for Traced<M> {
    type Result = ();
}

/// The reason a mailbox rejected a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// The mailbox has reached its message or byte limit.
    #[error("the mailbox of {kind} is full ({depth} messages)")]
    Full { kind: &'static str, depth: usize },
    /// The actor is restarting, quarantined or stopped.
    #[error("the actor {kind} is down")]
    Down { kind: &'static str },
}

struct Inner<A: ActorBehavior> {
    addr: Addr<Cell<A>>,
    entry: Arc<ActorEntry>,
    /// The incarnation that `addr` points to. `entry` is shared by all incarnations.
    generation: Generation,
    env: crate::runtime::env::Env,
}

/// The address of one incarnation of an actor. Cheap to clone.
pub struct Mailbox<A: ActorBehavior>(Arc<Inner<A>>);

impl<A: ActorBehavior> Clone for Mailbox<A> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<A: ActorBehavior> Mailbox<A> {
    pub(crate) fn new(
        addr: Addr<Cell<A>>,
        entry: Arc<ActorEntry>,
        env: crate::runtime::env::Env,
    ) -> Self {
        let generation = entry.generation();
        Self(Arc::new(Inner { addr, entry, generation, env }))
    }

    /// Returns the actor's registry entry.
    #[must_use]
    pub fn entry(&self) -> &Arc<ActorEntry> {
        &self.0.entry
    }

    /// Returns the actor's environment.
    #[must_use]
    pub fn env(&self) -> &crate::runtime::env::Env {
        &self.0.env
    }

    /// Sends a message with no deadline.
    ///
    /// # Errors
    /// Returns the message if the actor is down, or if the mailbox is full and the delivery class
    /// is not [`Delivery::Must`].
    pub fn tell(&self, message: A::Message) -> Result<(), (Refused, A::Message)> {
        self.tell_by(message, Moment::NEVER)
    }

    /// Like [`Mailbox::tell`], but the message is not handled after `deadline`.
    pub fn tell_by(
        &self,
        message: A::Message,
        deadline: Moment,
    ) -> Result<(), (Refused, A::Message)> {
        let Inner { addr, entry, generation, env } = &*self.0;
        let ((_, delivery), bytes) = (message.label(), message.bytes());
        let admitted =
            check_alive(entry, *generation).and_then(|()| admit(entry, env, delivery, bytes));
        if let Err(refused) = admitted {
            return Err((refused, message));
        }
        let current = trace::current();
        let header = Header {
            from: current.actor,
            sent: env.now(),
            deadline,
            tags: if current.tags.is_empty() { current.tags } else { current.tags.next_hop() },
        };
        entry.depth.fetch_add(1, Ordering::Relaxed);
        entry.bytes.fetch_add(bytes, Ordering::Relaxed);
        addr.do_send(Traced { message, header });
        Ok(())
    }

    /// Returns a port that sends to this mailbox.
    #[must_use]
    pub fn port(&self) -> Port<A::Message> {
        let mailbox = self.clone();
        Port(Arc::new(move |message, deadline| mailbox.tell_by(message, deadline)))
    }
}

/// Checks that incarnation `generation` is still running.
fn check_alive(entry: &ActorEntry, generation: Generation) -> Result<(), Refused> {
    let runs = match entry.state() {
        ActorState::Running | ActorState::Starting => entry.generation() == generation,
        ActorState::BackingOff | ActorState::Quarantined | ActorState::Stopped => false,
    };
    if runs {
        return Ok(());
    }
    entry.dropped.fetch_add(1, Ordering::Relaxed);
    Err(Refused::Down { kind: entry.kind })
}

fn admit(
    entry: &ActorEntry,
    env: &crate::runtime::env::Env,
    delivery: Delivery,
    bytes: usize,
) -> Result<(), Refused> {
    let depth = entry.depth.load(Ordering::Relaxed);
    let held = entry.bytes.load(Ordering::Relaxed);
    let full = depth >= env.cells.mailbox_messages || held + bytes > env.cells.mailbox_bytes;
    match delivery {
        Delivery::Must => Ok(()),
        Delivery::Droppable if full => {
            entry.dropped.fetch_add(1, Ordering::Relaxed);
            Err(Refused::Full { kind: entry.kind, depth })
        }
        Delivery::Ask if full => {
            entry.refused.fetch_add(1, Ordering::Relaxed);
            Err(Refused::Full { kind: entry.kind, depth })
        }
        Delivery::Droppable | Delivery::Ask => Ok(()),
    }
}

type Deliver<M> = dyn Fn(M, Moment) -> Result<(), (Refused, M)> + Send + Sync;

/// A destination for `M`: a mailbox, the current incarnation of a restartable actor, or a test probe.
pub struct Port<M>(Arc<Deliver<M>>);

impl<M> Clone for Port<M> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<M> fmt::Debug for Port<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Port")
    }
}

impl<M: Message> Port<M> {
    /// Creates a port that passes each message to `deliver`.
    pub fn from_fn(
        deliver: impl Fn(M, Moment) -> Result<(), (Refused, M)> + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(deliver))
    }

    /// Sends a message with no deadline. Fails like [`Mailbox::tell`].
    pub fn tell(&self, message: M) -> Result<(), (Refused, M)> {
        (self.0)(message, Moment::NEVER)
    }

    /// Like [`Port::tell`], but the message is not handled after `deadline`.
    pub fn tell_by(&self, message: M, deadline: Moment) -> Result<(), (Refused, M)> {
        (self.0)(message, deadline)
    }

    /// Sends a best-effort message. The mailbox counts rejections; re-sending is up to the sender.
    pub fn cast(&self, message: M) {
        let _ = self.tell(message);
    }
}
