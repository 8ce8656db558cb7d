//! Starts a child, restarts it after crashes, and gives up if it crashes too often.
use super::core::{Decision, Policy, RestartPolicy};
use super::life::{Exit, Life, panic_message};
use crate::cell::{ActorBehavior, Cell, Mailbox};
use crate::env::{Env, Rng};
use crate::observe::{self, recording::Cause};
use crate::registry::{ActorEntry, ActorId, ActorState, RestartRecord};
use actix::dev::channel::{AddressReceiver, channel};
use actix::{Addr, AsyncContext, Context};
use futures::task::AtomicWaker;
use std::future::{Future, poll_fn};
use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;
use troupe_storage::failure::redact;
use troupe_types::Generation;

/// A failure to build a child from durable state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot start {name}: {why}")]
pub struct StartFailure {
    pub name: String,
    pub why: String,
    /// Whether the cause is external and may be transient, such as a full disk.
    pub is_transient: bool,
}

/// Delay before retrying a build that failed for a transient reason.
const BUILD_RETRY_DELAY: Duration = Duration::from_secs(1);

/// How the supervision of a child ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Stopped,
    /// The child is out of service until it is released.
    Quarantined {
        /// The last panic message, or the reason the child could not start.
        reason: String,
    },
}

/// A child's factory and lifecycle hooks.
pub trait ChildSpec: 'static {
    type Actor: ActorBehavior;

    /// Returns the child's name in the registry.
    fn name(&self) -> String;

    /// Returns the child's restart policy.
    fn policy(&self) -> Policy;

    /// Completes when no work from an earlier incarnation is in flight: everything it submitted is
    /// either durable or never will be.
    fn settled(&mut self) -> Pin<Box<dyn Future<Output = ()>>> {
        Box::pin(std::future::ready(()))
    }

    /// Returns whether the first incarnation is not built until it gets a message. It is then
    /// installed at once, and does not wait until it is [settled](ChildSpec::settled).
    fn starts_asleep(&self) -> bool {
        false
    }

    /// Returns any work that must finish before a sleeping child is built again. Its messages wait.
    fn prepare_to_wake(&mut self) -> Option<Pin<Box<dyn Future<Output = ()>>>> {
        None
    }

    /// Builds the next incarnation from durable state, or the current one again after it has slept.
    ///
    /// # Errors
    /// A transient failure is retried. Any other, such as corrupt state, quarantines the child.
    fn build(&mut self, generation: Generation) -> Result<Self::Actor, StartFailure>;

    /// Publishes the mailbox of an incarnation that is about to run.
    fn install(&mut self, mailbox: &Mailbox<Self::Actor>);

    /// Withdraws everything the incarnation published. After a crash, runs before it is dropped.
    fn fence(&mut self);

    /// Returns whether to restart a child that stops itself. Otherwise supervision ends.
    fn restarts_after_stop(&self) -> bool {
        false
    }

    /// Called after a crash is recorded. May terminate the process if the fault is more widespread.
    fn crashed(&mut self, _panic: &str) {}

    /// Called when supervision ends.
    fn ended(&mut self, verdict: &Verdict);
}

/// A handle for stopping a supervised child.
#[derive(Debug)]
pub struct ChildHandle {
    stop: Arc<Stop>,
    pub id: ActorId,
}

impl ChildHandle {
    /// Stops the child. It is not restarted.
    pub fn stop(&self) {
        self.stop.is_requested.store(true, Ordering::SeqCst);
        self.stop.waker.wake();
    }
}

/// A request to stop. A `watch` channel would be larger than everything else about a sleeping child.
#[derive(Debug, Default)]
struct Stop {
    is_requested: AtomicBool,
    waker: AtomicWaker,
}

impl Stop {
    fn requested(&self) -> impl Future<Output = ()> {
        poll_fn(|cx| {
            self.waker.register(cx.waker());
            if self.is_requested.load(Ordering::SeqCst) { Poll::Ready(()) } else { Poll::Pending }
        })
    }
}

/// Starts the child described by `spec` under `parent`, on the caller's arbiter.
pub fn supervise<S: ChildSpec>(env: &Env, parent: ActorId, spec: S) -> ChildHandle {
    let (supervisor, child) = Supervisor::new(env, parent, spec);
    env.spawner.spawn_local(supervisor.run());
    child
}

/// Like [`supervise`], on the actor thread that `key` selects.
pub fn supervise_on<S: ChildSpec + Send>(
    env: &Env,
    (parent, key): (ActorId, u64),
    spec: S,
) -> ChildHandle {
    let (supervisor, child) = Supervisor::new(env, parent, spec);
    env.spawner.spawn_on(key, Box::new(move || supervisor.run()));
    child
}

/// Like [`supervise`], on actor thread `thread`.
pub fn supervise_at<S: ChildSpec + Send>(
    env: &Env,
    (parent, thread): (ActorId, usize),
    spec: S,
) -> ChildHandle {
    let (supervisor, child) = Supervisor::new(env, parent, spec);
    env.spawner.spawn_at(thread, Box::new(move || supervisor.run()));
    child
}

/// The supervision of one child. It stays in memory while the child sleeps, so it is kept small.
struct Supervisor<S: ChildSpec> {
    env: Env,
    entry: Arc<ActorEntry>,
    spec: S,
    stop: Arc<Stop>,
    /// The mailbox of a sleeping child.
    asleep: Option<Mailbox<S::Actor>>,
    /// Whether the child has published something that must be fenced.
    is_installed: bool,
    /// The child's crashes and the jitter for its restarts, from the first crash on.
    crashes: Option<Box<(RestartPolicy, Box<dyn Rng>)>>,
}

/// Why an incarnation ended.
enum End {
    Stopped,
    Crashed(String),
    NotBuilt(Box<StartFailure>),
}

impl<S: ChildSpec> Supervisor<S> {
    fn new(env: &Env, parent: ActorId, mut spec: S) -> (Box<Self>, ChildHandle) {
        let kind = S::Actor::KIND;
        let entry = env.registry.register(kind, spec.name(), parent, env.cells.recorder_inputs);
        let child = ChildHandle { stop: Arc::default(), id: entry.id };
        let asleep = spec.starts_asleep().then(|| {
            entry.next_generation();
            Mailbox::asleep(entry.clone(), env.clone())
        });
        asleep.iter().for_each(|mailbox| spec.install(mailbox));
        let (env, stop, is_installed) = (env.clone(), child.stop.clone(), asleep.is_some());
        (Box::new(Self { env, entry, spec, stop, asleep, is_installed, crashes: None }), child)
    }

    fn run(mut self: Box<Self>) -> Pin<Box<dyn Future<Output = ()>>> {
        Box::pin(async move {
            let (power, stop) = (self.env.power.clone(), self.stop.clone());
            let verdict = tokio::select! {
                biased;
                () = power.until_cut() => return,
                () = stop.requested() => Verdict::Stopped,
                verdict = self.keep_running() => verdict,
            };
            self.end(&verdict);
        })
    }

    async fn keep_running(&mut self) -> Verdict {
        loop {
            let end = self.incarnation().await;
            self.fence();
            let next = self.judge(end);
            self.entry.recorder.discard_tape();
            let wait = match next {
                ControlFlow::Continue(wait) => wait,
                ControlFlow::Break(verdict) => return verdict,
            };
            if !wait.is_zero() {
                self.env.spawner.sleep(wait).await;
            }
        }
    }

    /// Runs one incarnation, however often it sleeps.
    async fn incarnation(&mut self) -> End {
        if self.asleep.is_none() {
            self.entry.set_state(ActorState::Starting);
            self.entry.next_generation();
            self.spec.settled().await;
        }
        loop {
            let queue = match &self.asleep {
                Some(mailbox) => Some(poll_fn(|cx| mailbox.poll_woken(cx.waker())).await),
                None => None,
            };
            if let Some(end) = Box::pin(self.stay_awake(queue)).await {
                return end;
            }
        }
    }

    /// Builds the child and runs it. Returns `None` once it sleeps.
    async fn stay_awake(&mut self, queue: Option<AddressReceiver<Cell<S::Actor>>>) -> Option<End> {
        let woken = self.asleep.take();
        if let Some(prepared) = woken.as_ref().and_then(|_| self.spec.prepare_to_wake()) {
            prepared.await;
        }
        let context = queue.map_or_else(Context::new, Context::with_receiver);
        let actor = match self.build() {
            Ok(actor) => actor,
            Err(failure) => return Some(End::NotBuilt(Box::new(failure))),
        };
        let mailbox = woken.unwrap_or_else(|| self.install(context.address()));
        let (cell, weak) = (Cell::new(actor, &mailbox), mailbox.downgrade());
        drop(mailbox);
        match Life::new(context, cell, || self.fence()).await {
            Exit::Panicked(panic) => Some(End::Crashed(panic)),
            Exit::Stopped => {
                self.asleep = weak.upgrade().filter(Mailbox::lacks_cell);
                self.asleep.is_none().then_some(End::Stopped)
            }
        }
    }

    fn build(&mut self) -> Result<S::Actor, StartFailure> {
        let built = catch_unwind(AssertUnwindSafe(|| self.spec.build(self.entry.generation())));
        built.unwrap_or_else(|panic| {
            let why = panic_message(panic.as_ref());
            Err(StartFailure { name: self.entry.name.to_string(), why, is_transient: false })
        })
    }

    fn install(&mut self, addr: Addr<Cell<S::Actor>>) -> Mailbox<S::Actor> {
        let mailbox = Mailbox::new(addr, self.entry.clone(), self.env.clone());
        self.entry.set_state(ActorState::Running);
        self.spec.install(&mailbox);
        self.is_installed = true;
        mailbox
    }

    fn fence(&mut self) {
        if std::mem::take(&mut self.is_installed) {
            self.entry.set_state(ActorState::BackingOff);
            self.spec.fence();
        }
    }

    /// Returns the delay before the next incarnation, or the verdict if there is none.
    fn judge(&mut self, end: End) -> ControlFlow<Verdict, Duration> {
        let Self { env, entry, spec, crashes, .. } = self;
        entry.set_state(ActorState::BackingOff);
        match end {
            End::Stopped if spec.restarts_after_stop() => ControlFlow::Continue(Duration::ZERO),
            End::Stopped => ControlFlow::Break(Verdict::Stopped),
            End::NotBuilt(failure) if failure.is_transient => {
                record(env, entry, "wait", &failure.why);
                ControlFlow::Continue(BUILD_RETRY_DELAY)
            }
            End::NotBuilt(failure) => {
                record(env, entry, "quarantine", &failure.why);
                ControlFlow::Break(Verdict::Quarantined { reason: failure.why })
            }
            End::Crashed(panic) => {
                let first =
                    || Box::new((RestartPolicy::new(spec.policy()), env.rngs.rng(&entry.name)));
                let (policy, jitter) = &mut **crashes.get_or_insert_with(first);
                let decision = policy.on_crash(env.now(), jitter.next_u64());
                let verdict = if decision == Decision::GiveUp { "quarantine" } else { "restart" };
                record(env, entry, verdict, &panic);
                observe::save_later(env, entry, Cause::Crash(redact(&panic)));
                spec.crashed(&panic);
                match decision {
                    Decision::RestartAfter(wait) => ControlFlow::Continue(wait),
                    Decision::GiveUp => ControlFlow::Break(Verdict::Quarantined { reason: panic }),
                }
            }
        }
    }

    fn end(&mut self, verdict: &Verdict) {
        self.fence();
        // Nobody can release a child that is never restarted, so its entry would stay forever.
        if *verdict == Verdict::Stopped || self.spec.policy().restarts == 0 {
            self.env.registry.remove(self.entry.id);
            self.entry.set_state(ActorState::Stopped);
        } else {
            self.entry.set_state(ActorState::Quarantined);
        }
        self.spec.ended(verdict);
    }
}

fn record(env: &Env, entry: &ActorEntry, verdict: &'static str, panic: &str) {
    // A panic message may contain a key.
    let panic = redact(panic);
    let panic = panic.as_str();
    tracing::error!(
        actor = %entry.name, kind = entry.kind, generation = %entry.generation(), verdict,
        panic, "an actor crashed"
    );
    for line in entry.recorder.lines() {
        tracing::info!(actor = %entry.name, input = %line, "flight recorder");
    }
    env.registry.record_restart(RestartRecord {
        at: env.clock.unix(),
        actor: entry.id,
        kind: entry.kind,
        name: entry.name.to_string(),
        generation: entry.generation(),
        verdict,
        panic: panic.to_owned(),
    });
}

/// Starts an actor that its Store or node depends on. If it crashes, the process exits and relies on
/// the external process supervisor to restart it from disk.
pub fn start_essential<A: ActorBehavior>(
    env: &Env,
    parent: ActorId,
    name: String,
    build: impl FnOnce(&Mailbox<A>) -> A,
) -> Mailbox<A> {
    let entry = env.registry.register(A::KIND, name, parent, env.cells.recorder_inputs);
    start_essential_as(env, entry, build)
}

/// Like [`start_essential`], for an actor that was registered early because its children start first.
pub fn start_essential_as<A: ActorBehavior>(
    env: &Env,
    entry: Arc<ActorEntry>,
    build: impl FnOnce(&Mailbox<A>) -> A,
) -> Mailbox<A> {
    entry.next_generation();
    let context = Context::<Cell<A>>::new();
    let mailbox = Mailbox::new(context.address(), entry.clone(), env.clone());
    let cell = Cell::new(build(&mailbox), &mailbox);
    entry.set_state(ActorState::Running);
    env.spawner.spawn_local(run_essential(env.clone(), entry, context, cell));
    mailbox
}

/// Like [`start_essential`], on actor thread `thread`. The mailbox accepts messages at once.
pub fn start_essential_at<A: ActorBehavior + Send>(
    env: &Env,
    (parent, thread): (ActorId, usize),
    name: String,
    build: impl FnOnce(&Mailbox<A>) -> A,
) -> Mailbox<A> {
    let entry = env.registry.register(A::KIND, name, parent, env.cells.recorder_inputs);
    entry.next_generation();
    // The capacity does not matter, because `do_send` ignores it.
    let (sender, queue) = channel(16);
    let mailbox = Mailbox::new(Addr::new(sender), entry.clone(), env.clone());
    let (actor, own) = (build(&mailbox), mailbox.clone());
    entry.set_state(ActorState::Running);
    let run = move || {
        let cell = Cell::new(actor, &own);
        run_essential(own.env().clone(), entry, Context::with_receiver(queue), cell)
    };
    env.spawner.spawn_at(thread, Box::new(run));
    mailbox
}

fn run_essential<A: ActorBehavior>(
    env: Env,
    entry: Arc<ActorEntry>,
    context: Context<Cell<A>>,
    cell: Cell<A>,
) -> Pin<Box<dyn Future<Output = ()>>> {
    let life = Life::new(context, cell, || {});
    Box::pin(async move {
        let exit = tokio::select! {
            biased;
            // Not `Stopped`: a worker whose report is refused would abort the process as it exits.
            () = env.power.until_cut() => return,
            exit = life => exit,
        };
        match exit {
            Exit::Stopped => entry.set_state(ActorState::Stopped),
            Exit::Panicked(panic) => {
                record(&env, &entry, "escalate", &panic);
                let _ = observe::save(&env, &entry, Cause::Crash(redact(&panic)));
                troupe_storage::failure::abort_process(&format!("{} crashed: {panic}", entry.name));
            }
        }
    })
}
