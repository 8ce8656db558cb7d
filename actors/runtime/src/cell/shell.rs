//! The actix actor that wraps each of our actors. It adds tracing, deadlines and recording, flushes
//! after each batch, and yields so that a hot actor cannot starve its arbiter.
use super::mailbox::{Header, Poison, Traced, WeakMailbox};
use super::recorder::Recorded;
use super::tray::{Bell, Tray};
use super::{ActorBehavior, Mailbox, Message};
use crate::env::Env;
use crate::registry::{ActorEntry, ActorId};
use crate::trace::{self, Current, OpenSpan, Place, SpanKind, micros};
use actix::{Actor, ActorContext, ActorFuture, ActorFutureExt, AsyncContext, Context, Handler};
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{self, Poll};
use std::time::Duration;
use troupe_types::{Generation, Moment, TraceTags};

/// A shared actor with more messages than this gets longer turns.
const LONG_QUEUE: usize = 1024;

/// Maximum number of messages between flushes. Bounds the latency that a full mailbox adds.
const MAX_BATCH: u32 = 512;

/// The cell's own state.
struct Frame {
    env: Env,
    entry: Arc<ActorEntry>,
    generation: Generation,
    /// Whether a flush is scheduled.
    is_dirty: bool,
    /// Messages since the last flush.
    batch: u32,
    /// Messages since the cell last yielded.
    streak: u32,
    /// Tags of all messages since the last flush.
    batch_tags: TraceTags,
    /// Whether a [`Step::Tasks`] is running.
    has_driver: bool,
    /// The token of each timer that is set, and when it is due.
    timers: Vec<(u64, Moment)>,
    /// The topics that the last flush has deferred, until the next input.
    deferred: u8,
}

/// What to do once a timer or future has completed.
type Completion<A> = Box<dyn FnOnce(&mut Cell<A>, &mut Context<Cell<A>>)>;

/// An actor's timers and futures. actix would poll all of them at every wake-up, and most of them
/// not at all while the mailbox has messages.
type Tasks<A> = FuturesUnordered<LocalBoxFuture<'static, Completion<A>>>;

/// The generic actix actor that runs an `A`.
pub struct Cell<A: ActorBehavior> {
    actor: A,
    frame: Frame,
    tasks: Tasks<A>,
    mailbox: WeakMailbox<A>,
    tray: Arc<Tray<A::Message>>,
}

/// The context passed to an actor's handlers.
pub struct Cx<'a, A: ActorBehavior> {
    ctx: &'a mut Context<Cell<A>>,
    frame: &'a mut Frame,
    tasks: &'a Tasks<A>,
    mailbox: &'a WeakMailbox<A>,
}

impl<A: ActorBehavior> Cell<A> {
    pub(crate) fn new(actor: A, mailbox: &Mailbox<A>) -> Self {
        let frame = Frame {
            env: mailbox.env().clone(),
            entry: mailbox.entry().clone(),
            generation: mailbox.entry().generation(),
            has_driver: false,
            timers: Vec::new(),
            deferred: 0,
            is_dirty: false,
            batch: 0,
            streak: 0,
            batch_tags: TraceTags::NONE,
        };
        let (tray, mailbox) = (mailbox.tray(), mailbox.downgrade());
        Self { actor, frame, tasks: Tasks::new(), mailbox, tray }
    }

    /// Runs `act` on the actor, and counts the time since `began` as busy.
    fn enter(
        &mut self,
        (began, tags): (Moment, TraceTags),
        ctx: &mut Context<Self>,
        act: impl FnOnce(&mut A, &mut Cx<'_, A>),
    ) {
        self.run(tags, ctx, act);
        self.count_busy(began);
    }

    fn run(
        &mut self,
        tags: TraceTags,
        ctx: &mut Context<Self>,
        act: impl FnOnce(&mut A, &mut Cx<'_, A>),
    ) {
        let current = Current { actor: self.frame.entry.id, tags };
        let mut cx = Cx { ctx, frame: &mut self.frame, tasks: &self.tasks, mailbox: &self.mailbox };
        let actor = &mut self.actor;
        trace::with(current, || act(actor, &mut cx));
    }

    fn count_busy(&self, began: Moment) {
        self.frame.entry.add_busy(self.frame.env.now().since(began));
    }

    fn record(&self, at: Moment, input: &'static str, detail: [u64; 2]) {
        let generation = self.frame.generation;
        self.frame.entry.recorder.push(Recorded { at, generation, input, detail });
    }

    fn flush(&mut self, ctx: &mut Context<Self>) {
        self.frame.is_dirty = false;
        self.frame.batch = 0;
        let tags = std::mem::take(&mut self.frame.batch_tags);
        let now = self.frame.env.now();
        self.record(now, "flush", [0, 0]);
        self.enter((now, tags), ctx, |actor, cx| actor.flush(cx));
        // An actor that has stopped or fallen asleep has no next input.
        if self.frame.deferred != 0 && ctx.state().alive() {
            self.tray.defer(self.frame.deferred);
        }
    }

    /// Schedules a flush, and periodically yields to the other actors on the arbiter.
    fn after_input(&mut self, ctx: &mut Context<Self>) {
        self.schedule_flush(ctx);
        self.frame.streak += 1;
        let backlog = self.frame.entry.depth.load(Ordering::Relaxed).saturating_sub(LONG_QUEUE);
        let usual = self.frame.env.cells.yield_after_messages as usize;
        let turn = if A::IS_SHARED { backlog.max(usual) } else { usual };
        if self.frame.streak as usize >= turn {
            self.frame.streak = 0;
            let others = actix::fut::wrap_future::<_, Self>(tokio::task::yield_now());
            ctx.wait(others.then(|(), _, _| Step::BetweenTurns));
        }
    }

    fn schedule_flush(&mut self, ctx: &mut Context<Self>) {
        self.frame.batch += 1;
        if self.frame.batch >= MAX_BATCH {
            self.flush(ctx);
        } else if !std::mem::replace(&mut self.frame.is_dirty, true) {
            ctx.spawn(Step::Flush);
        }
    }

    /// Runs the completion of one task, if any is ready.
    fn complete_task(&mut self, ctx: &mut Context<Self>, task: &mut task::Context<'_>) -> bool {
        let Poll::Ready(Some(completion)) = self.tasks.poll_next_unpin(task) else { return false };
        self.handle_deferred(ctx);
        completion(self, ctx);
        true
    }

    /// Completes the tasks that are ready, until the cell must yield or stop.
    fn run_tasks(&mut self, ctx: &mut Context<Self>, task: &mut task::Context<'_>) {
        while !ctx.waiting() && self.complete_task(ctx, task) {
            self.after_input(ctx);
        }
    }

    /// Handles `messages`, which count as one.
    fn deliver(
        &mut self,
        messages: impl IntoIterator<Item = Traced<A::Message>>,
        ctx: &mut Context<Self>,
    ) {
        let (began, mut is_first) = (self.frame.env.now(), true);
        self.frame.entry.handled.fetch_add(1, Ordering::Relaxed);
        for traced in messages {
            // Those that are left are discarded.
            if !ctx.state().alive() {
                break;
            }
            let ((message, header), entry) = (traced.open(), &self.frame.entry);
            entry.depth.fetch_sub(1, Ordering::Relaxed);
            entry.bytes.fetch_sub(message.bytes(), Ordering::Relaxed);
            if std::mem::take(&mut is_first) {
                let waited = micros(began.since(header.sent));
                entry.wait_us.fetch_add(waited, Ordering::Relaxed);
                entry.max_wait_us.fetch_max(waited, Ordering::Relaxed);
            }
            self.handle_message(message, &header, began, ctx);
        }
        self.count_busy(began);
        self.after_input(ctx);
    }

    /// Call before each input. The actor has chosen to let these messages wait, so that is not counted.
    fn handle_deferred(&mut self, ctx: &mut Context<Self>) {
        if std::mem::take(&mut self.frame.deferred) == 0 {
            return;
        }
        let messages = self.tray.take();
        if !messages.is_empty() {
            let began = self.frame.env.now();
            for (message, header) in messages.into_iter().map(Traced::open) {
                self.handle_message(message, &header, began, ctx);
            }
            self.count_busy(began);
        }
    }

    fn handle_message(
        &mut self,
        message: A::Message,
        header: &Header,
        now: Moment,
        ctx: &mut Context<Self>,
    ) {
        if header.deadline <= now {
            return message.expire();
        }
        let (name, _) = message.label();
        self.record(now, name, message.detail());
        self.frame.entry.set_last_message(name);
        let span = self.span(name, &message, header);
        let tags = trace::tags_of(span.as_ref());
        self.frame.batch_tags.merge(&tags);
        self.run(tags, ctx, |actor, cx| actor.on(message, cx));
    }

    /// Opens a span for handling `message`, if it is traced.
    fn span(&self, name: &'static str, message: &A::Message, header: &Header) -> Option<OpenSpan> {
        let Frame { env, entry, .. } = &self.frame;
        let mut open = OpenSpan::begin(env, &header.tags, SpanKind::Message, name, entry.as_ref())?;
        open.span.about = message.about().into();
        open.span.from = env.registry.get(header.from).map(|from| Place::from(from.as_ref()));
        open.span.bytes = message.bytes() as u64;
        open.span.sent = header.sent;
        Some(open)
    }
}

impl<A: ActorBehavior> Actor for Cell<A> {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.enter((self.frame.env.now(), TraceTags::NONE), ctx, |actor, cx| actor.started(cx));
        self.after_input(ctx);
    }
}

impl<A: ActorBehavior> Handler<Traced<A::Message>> for Cell<A> {
    type Result = ();

    fn handle(&mut self, traced: Traced<A::Message>, ctx: &mut Self::Context) {
        self.handle_deferred(ctx);
        self.deliver([traced], ctx);
    }
}

impl<A: ActorBehavior> Handler<Bell<A::Message>> for Cell<A> {
    type Result = ();

    fn handle(&mut self, mut bell: Bell<A::Message>, ctx: &mut Self::Context) {
        self.deliver(bell.answer(), ctx);
    }
}

impl<A: ActorBehavior> Handler<Poison> for Cell<A> {
    type Result = ();

    fn handle(&mut self, _: Poison, _: &mut Self::Context) {
        panic!("a fault has crashed this actor on purpose");
    }
}

/// The work that actix runs for a cell, besides its messages.
enum Step {
    /// Flush after the messages already queued.
    Flush,
    /// Complete tasks until none is left.
    Tasks,
    /// Give the tasks a turn, so that a mailbox that is never empty cannot starve them.
    BetweenTurns,
}

impl<A: ActorBehavior> ActorFuture<Cell<A>> for Step {
    type Output = ();

    fn poll(
        self: Pin<&mut Self>,
        cell: &mut Cell<A>,
        ctx: &mut Context<Cell<A>>,
        task: &mut task::Context<'_>,
    ) -> Poll<()> {
        match *self {
            Self::Flush => {
                if cell.frame.is_dirty {
                    cell.flush(ctx);
                }
                // A task that the flush has added is not polled yet, so nothing would wake it.
                cell.run_tasks(ctx, task);
            }
            Self::Tasks => {
                cell.run_tasks(ctx, task);
                cell.frame.has_driver = !cell.tasks.is_empty();
                if cell.frame.has_driver {
                    return Poll::Pending;
                }
            }
            Self::BetweenTurns => {
                let mut left = cell.frame.env.cells.yield_after_messages;
                while left > 0 && ctx.state().alive() && cell.complete_task(ctx, task) {
                    cell.schedule_flush(ctx);
                    left -= 1;
                }
            }
        }
        Poll::Ready(())
    }
}

impl<A: ActorBehavior> Cx<'_, A> {
    /// Returns the node's environment.
    #[must_use]
    pub fn env(&self) -> &Env {
        &self.frame.env
    }

    /// Returns the current monotonic time.
    #[must_use]
    pub fn now(&self) -> Moment {
        self.frame.env.now()
    }

    /// Returns the generation of this incarnation.
    #[must_use]
    pub fn generation(&self) -> Generation {
        self.frame.generation
    }

    /// Returns this actor's registry entry.
    #[must_use]
    pub fn entry(&self) -> &Arc<ActorEntry> {
        &self.frame.entry
    }

    /// Returns this actor's registry id.
    #[must_use]
    pub fn id(&self) -> ActorId {
        self.frame.entry.id
    }

    /// Returns the address of this incarnation. An actor that holds its own mailbox never stops on
    /// its own, so pass it only to things that are dropped with the actor.
    #[must_use]
    pub fn mailbox(&self) -> Mailbox<A> {
        Mailbox::new(self.ctx.address(), self.frame.entry.clone(), self.frame.env.clone())
    }

    /// Calls [`ActorBehavior::wake`] with `token` after `delay`. A crash or stop cancels it.
    ///
    /// A token has one timer, and the earlier time wins. Otherwise every extra timer of an actor that
    /// sets the next one when it wakes would live forever.
    pub fn wake_after(&mut self, delay: Duration, token: u64) {
        let (timers, due) = (&mut self.frame.timers, self.frame.env.now().after(delay));
        match timers.iter_mut().find(|(other, _)| *other == token) {
            Some((_, set)) if *set <= due => return,
            Some((_, set)) => *set = due,
            None => timers.push((token, due)),
        }
        self.add_task(self.frame.env.spawner.sleep(delay), move |(), cell, ctx| {
            let timers = &mut cell.frame.timers;
            let Some(at) = timers.iter().position(|it| *it == (token, due)) else { return };
            timers.swap_remove(at);
            let now = cell.frame.env.now();
            cell.record(now, "wake", [token, 0]);
            cell.enter((now, TraceTags::NONE), ctx, |actor, cx| actor.wake(token, cx));
        });
    }

    /// Runs `future` concurrently with this actor's handlers and passes its result to `then` as a
    /// new input. A crash or stop cancels it.
    pub fn spawn<T: 'static>(
        &mut self,
        future: impl Future<Output = T> + 'static,
        then: impl FnOnce(&mut A, T, &mut Cx<'_, A>) + 'static,
    ) {
        let tags = trace::current().tags;
        self.add_task(future, move |result, cell, ctx| {
            cell.enter((cell.frame.env.now(), tags), ctx, |actor, cx| then(actor, result, cx));
        });
    }

    fn add_task<T: 'static>(
        &mut self,
        future: impl Future<Output = T> + 'static,
        then: impl FnOnce(T, &mut Cell<A>, &mut Context<Cell<A>>) + 'static,
    ) {
        let completion =
            |result| -> Completion<A> { Box::new(move |cell, ctx| then(result, cell, ctx)) };
        self.tasks.push(future.map(completion).boxed_local());
        if !std::mem::replace(&mut self.frame.has_driver, true) {
            self.ctx.spawn(Step::Tasks);
        }
    }

    /// Lets the messages of these [`topics`](Message::topic) wait for the actor's next input, which it must
    /// be sure to get. Only for the [`ActorBehavior::flush`] of an actor that does not gather.
    pub fn defer(&mut self, topics: u8) {
        const { assert!(!A::GATHERS, "the tray has one use at a time") };
        self.frame.deferred = topics;
    }

    /// Drops this actor until its next message, for which its supervisor builds it again. Returns
    /// `false`, and does nothing, if a message, timer or future is pending. Only for the
    /// [`ActorBehavior::flush`] of a supervised actor.
    pub fn try_sleep(&mut self) -> bool {
        let sleeps = self.tasks.is_empty()
            && self.mailbox.upgrade().is_some_and(|mailbox| mailbox.try_sleep());
        if sleeps {
            self.frame.entry.recorder.clear();
            self.stop();
        }
        sleeps
    }

    /// Stops this actor after the current message.
    pub fn stop(&mut self) {
        self.ctx.stop();
    }
}
