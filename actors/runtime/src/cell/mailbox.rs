//! Mailboxes with admission control, and ports: typed senders that hide the receiver.
use super::tray::Tray;
use super::{ActorBehavior, Cell, Delivery, Message};
use crate::env::{Crash, Env};
use crate::registry::{ActorEntry, ActorId, ActorState};
use crate::trace;
use actix::Addr;
use actix::dev::channel::{AddressReceiver, channel};
use parking_lot::RwLock;
use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::task::{Poll, Waker};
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
pub struct Traced<M: Message>(Option<(M, Header)>);

impl<M: Message> Traced<M> {
    pub(super) fn open(mut self) -> (M, Header) {
        self.0.take().expect("only `open` and `drop` take the message")
    }
}

impl<M: Message> Drop for Traced<M> {
    fn drop(&mut self) {
        if let Some((message, _)) = self.0.take() {
            message.discard();
        }
    }
}

impl<M: Message> actix::Message for Traced<M> {
    type Result = ();
}

/// The message of [`Crash`].
pub(super) struct Poison;

impl actix::Message for Poison {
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
    line: RwLock<Line<A>>,
    tray: Arc<Tray<A::Message>>,
    entry: Arc<ActorEntry>,
    /// The incarnation that `line` leads to. `entry` is shared by all incarnations.
    generation: Generation,
    env: Env,
}

/// Where messages go. Senders hold the lock while they send, so that none is lost to sleep.
enum Line<A: ActorBehavior> {
    Open(Addr<Cell<A>>),
    /// There is no cell. The waker is the supervisor's.
    Asleep(Option<Waker>),
    /// Messages are waiting for the supervisor to build a new cell.
    Woken(Addr<Cell<A>>, AddressReceiver<Cell<A>>),
    /// The actor is divided, and the port picks a shard for each message.
    Shards(Port<A::Message>),
}

impl<A: ActorBehavior> Inner<A> {
    /// Returns the address in `line`, where a sleeping actor gets one.
    fn wake<'a>(&self, line: &'a mut Line<A>) -> Result<&'a Addr<Cell<A>>, Refused> {
        if let Line::Asleep(waker) = line {
            check_alive(&self.entry, self.generation)?;
            waker.take().into_iter().for_each(Waker::wake);
            // The capacity does not matter, because `do_send` ignores it.
            let (sender, queue) = channel(16);
            *line = Line::Woken(Addr::new(sender), queue);
            self.env.registry.set_asleep(&self.entry, false);
        }
        let (Line::Open(addr) | Line::Woken(addr, _)) = line else { unreachable!("just woken") };
        Ok(addr)
    }
}

impl<A: ActorBehavior> Crash for Inner<A> {
    fn crash(&self) -> bool {
        let mut line = self.line.write();
        let addr = check_alive(&self.entry, self.generation).and_then(|()| self.wake(&mut line));
        addr.map(|addr| {
            // Keeps the actor from falling asleep first.
            self.entry.depth.fetch_add(1, Ordering::Relaxed);
            addr.do_send(Poison);
        })
        .is_ok()
    }
}

/// A reference to a mailbox that does not keep its actor alive.
pub(crate) struct WeakMailbox<A: ActorBehavior>(Weak<Inner<A>>);

impl<A: ActorBehavior> WeakMailbox<A> {
    pub(crate) fn upgrade(&self) -> Option<Mailbox<A>> {
        self.0.upgrade().map(Mailbox)
    }
}

/// The address of one incarnation of an actor. Cheap to clone.
pub struct Mailbox<A: ActorBehavior>(Arc<Inner<A>>);

impl<A: ActorBehavior> Clone for Mailbox<A> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<A: ActorBehavior> Mailbox<A> {
    pub(crate) fn new(addr: Addr<Cell<A>>, entry: Arc<ActorEntry>, env: Env) -> Self {
        Self::with_line(Line::Open(addr), entry, env).introduced()
    }

    /// Creates the mailbox of an actor that is not built until its first message arrives.
    pub(crate) fn asleep(entry: Arc<ActorEntry>, env: Env) -> Self {
        env.registry.set_asleep(&entry, true);
        Self::with_line(Line::Asleep(None), entry, env).introduced()
    }

    fn introduced(self) -> Self {
        let target: Weak<Inner<A>> = Arc::downgrade(&self.0);
        self.0.env.faults.meet(&self.0.entry, target);
        self
    }

    /// Returns one address for all `shards`, of which there must be at least one. It passes each
    /// message to the shard whose index `pick` returns, and has the first shard's registry entry.
    #[must_use]
    pub fn of_shards(
        mut shards: Vec<Self>,
        pick: impl Fn(&A::Message) -> usize + Send + Sync + 'static,
    ) -> Self {
        if shards.len() == 1 {
            return shards.remove(0);
        }
        let (entry, env) = (shards[0].entry().clone(), shards[0].env().clone());
        let port = Port::from_fn(move |message: A::Message, deadline| {
            shards[pick(&message)].tell_by(message, deadline)
        });
        Self::with_line(Line::Shards(port), entry, env)
    }

    fn with_line(line: Line<A>, entry: Arc<ActorEntry>, env: Env) -> Self {
        let generation = entry.generation();
        Self(Arc::new(Inner { line: RwLock::new(line), tray: Tray::new(), entry, generation, env }))
    }

    pub(super) fn tray(&self) -> Arc<Tray<A::Message>> {
        self.0.tray.clone()
    }

    pub(crate) fn downgrade(&self) -> WeakMailbox<A> {
        WeakMailbox(Arc::downgrade(&self.0))
    }

    /// Disconnects the cell, unless a message is waiting for it. Returns whether it did.
    pub(super) fn try_sleep(&self) -> bool {
        let Inner { line, entry, env, .. } = &*self.0;
        let mut line = line.write();
        let is_empty = entry.depth.load(Ordering::Relaxed) == 0;
        if is_empty {
            *line = Line::Asleep(None);
            env.registry.set_asleep(entry, true);
        }
        is_empty
    }

    /// Returns whether the actor has fallen asleep and has no new cell yet.
    pub(crate) fn lacks_cell(&self) -> bool {
        !matches!(*self.0.line.read(), Line::Open(_))
    }

    /// Waits for the message that wakes the actor, and returns the queue for its new cell.
    pub(crate) fn poll_woken(&self, waker: &Waker) -> Poll<AddressReceiver<Cell<A>>> {
        let mut line = self.0.line.write();
        match std::mem::replace(&mut *line, Line::Asleep(Some(waker.clone()))) {
            Line::Woken(addr, queue) => {
                *line = Line::Open(addr);
                Poll::Ready(queue)
            }
            Line::Asleep(_) => Poll::Pending,
            Line::Open(_) | Line::Shards(_) => unreachable!("only a sleeping actor is waited for"),
        }
    }

    /// Returns the actor's registry entry.
    #[must_use]
    pub fn entry(&self) -> &Arc<ActorEntry> {
        &self.0.entry
    }

    /// Returns the actor's environment.
    #[must_use]
    pub fn env(&self) -> &Env {
        &self.0.env
    }

    /// Sends a message with no deadline. A sleeping actor wakes, if the message [asks for
    /// that](Message::wakes).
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
        match &*self.0.line.read() {
            Line::Open(addr) | Line::Woken(addr, _) => return self.send(addr, message, deadline),
            Line::Shards(port) => return port.tell_by(message, deadline),
            Line::Asleep(_) => {}
        }
        let mut line = self.0.line.write();
        if matches!(*line, Line::Asleep(_)) && !message.wakes() {
            return Ok(());
        }
        match self.0.wake(&mut line) {
            Ok(addr) => self.send(addr, message, deadline),
            Err(refused) => Err((refused, message)),
        }
    }

    fn send(
        &self,
        addr: &Addr<Cell<A>>,
        message: A::Message,
        deadline: Moment,
    ) -> Result<(), (Refused, A::Message)> {
        let Inner { tray, entry, generation, env, .. } = &*self.0;
        let ((_, delivery), bytes, topic) = (message.label(), message.bytes(), message.topic());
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
        // A deferred message would overtake those that are queued, and leave a gap in its trace.
        let may_wait = topic != 0
            && tray.defers(topic)
            && header.tags.is_empty()
            && entry.depth.load(Ordering::Relaxed) == 0;
        let traced = Traced(Some((message, header)));
        let Some(traced) = (if may_wait { tray.keep(topic, traced) } else { Some(traced) }) else {
            return Ok(());
        };
        entry.depth.fetch_add(1, Ordering::Relaxed);
        entry.bytes.fetch_add(bytes, Ordering::Relaxed);
        if !A::GATHERS {
            addr.do_send(traced);
        } else if let Some(bell) = tray.gather(traced) {
            addr.do_send(bell);
        }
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
#[inline]
fn check_alive(entry: &ActorEntry, generation: Generation) -> Result<(), Refused> {
    let runs = match entry.state() {
        ActorState::Running | ActorState::Starting | ActorState::Asleep => {
            entry.generation() == generation
        }
        ActorState::BackingOff | ActorState::Quarantined | ActorState::Stopped => false,
    };
    if runs {
        return Ok(());
    }
    entry.dropped.fetch_add(1, Ordering::Relaxed);
    Err(Refused::Down { kind: entry.kind })
}

#[inline]
fn admit(entry: &ActorEntry, env: &Env, delivery: Delivery, bytes: usize) -> Result<(), Refused> {
    let depth = entry.depth.load(Ordering::Relaxed);
    let held = entry.bytes.load(Ordering::Relaxed);
    // A message that exceeds the limit by itself would otherwise never get in.
    let lacks_room = held > 0 && held + bytes > env.cells.mailbox_bytes;
    let full = depth >= env.cells.mailbox_messages || lacks_room;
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
