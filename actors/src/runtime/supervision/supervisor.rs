//! Starts a child, restarts it after crashes, and gives up if it crashes too often.
use super::core::{Decision, Policy, RestartPolicy};
use super::life::{Exit, Life, panic_message};
use crate::runtime::cell::{ActorBehavior, Cell, Mailbox};
use crate::runtime::env::Env;
use crate::runtime::registry::{ActorEntry, ActorId, ActorState, RestartRecord};
use actix::{AsyncContext, Context};
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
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

    /// Builds the next incarnation from durable state.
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
    stop: watch::Sender<bool>,
    pub id: ActorId,
}

impl ChildHandle {
    /// Stops the child. It handles no further messages and is not restarted.
    pub fn stop(&self) {
        let _ = self.stop.send(true);
    }
}

/// Starts the child described by `spec` under `parent`, on the caller's arbiter.
pub fn supervise<S: ChildSpec>(env: &Env, parent: ActorId, spec: S) -> ChildHandle {
    let kind = S::Actor::KIND;
    let entry = env.registry.register(kind, spec.name(), parent, env.cells.recorder_inputs);
    let (stop, stopped) = watch::channel(false);
    let id = entry.id;
    let env = env.clone();
    let spawner = env.spawner.clone();
    let until_cut = env.power.until_cut();
    spawner.spawn_local(Box::pin(async move {
        tokio::select! {
            biased;
            () = until_cut => {}
            () = supervision_loop(env, entry, spec, stopped) => {}
        }
    }));
    ChildHandle { stop, id }
}

async fn supervision_loop<S: ChildSpec>(
    env: Env,
    entry: Arc<ActorEntry>,
    mut spec: S,
    mut stopped: watch::Receiver<bool>,
) {
    let mut policy = RestartPolicy::new(spec.policy());
    let mut jitter = env.rngs.rng(&entry.name);
    let verdict = loop {
        entry.set_state(ActorState::Starting);
        let generation = entry.next_generation();
        tokio::select! {
            biased;
            () = until_stopped(&mut stopped) => break Verdict::Stopped,
            () = spec.settled() => {}
        }
        let built = catch_unwind(AssertUnwindSafe(|| spec.build(generation)));
        let built = built.unwrap_or_else(|panic| {
            let why = panic_message(panic.as_ref());
            Err(StartFailure { name: entry.name.clone(), why, is_transient: false })
        });
        let actor = match built {
            Ok(actor) => actor,
            Err(failure) if failure.is_transient => {
                entry.set_state(ActorState::BackingOff);
                record(&env, &entry, "wait", &failure.why);
                tokio::select! {
                    biased;
                    () = until_stopped(&mut stopped) => break Verdict::Stopped,
                    () = env.spawner.sleep(BUILD_RETRY_DELAY) => continue,
                }
            }
            Err(failure) => {
                record(&env, &entry, "quarantine", &failure.why);
                break Verdict::Quarantined { reason: failure.why };
            }
        };
        let Some(panic) = run_incarnation(&env, &entry, &mut spec, actor, &mut stopped).await
        else {
            if spec.restarts_after_stop() && !*stopped.borrow() {
                continue;
            }
            break Verdict::Stopped;
        };
        entry.set_state(ActorState::BackingOff);
        match policy.on_crash(env.now(), jitter.next_u64()) {
            Decision::RestartAfter(wait) => {
                record(&env, &entry, "restart", &panic);
                spec.crashed(&panic);
                tokio::select! {
                    biased;
                    () = until_stopped(&mut stopped) => break Verdict::Stopped,
                    () = env.spawner.sleep(wait) => {}
                }
            }
            Decision::GiveUp => {
                record(&env, &entry, "quarantine", &panic);
                spec.crashed(&panic);
                break Verdict::Quarantined { reason: panic };
            }
        }
    };
    match verdict {
        Verdict::Stopped => {
            entry.set_state(ActorState::Stopped);
            env.registry.remove(entry.id);
        }
        Verdict::Quarantined { .. } => entry.set_state(ActorState::Quarantined),
    }
    spec.ended(&verdict);
}

/// Runs one incarnation. Returns the panic message, or `None` if it stopped normally.
async fn run_incarnation<S: ChildSpec>(
    env: &Env,
    entry: &Arc<ActorEntry>,
    spec: &mut S,
    actor: S::Actor,
    stopped: &mut watch::Receiver<bool>,
) -> Option<String> {
    let context = Context::<Cell<S::Actor>>::new();
    let mailbox = Mailbox::new(context.address(), entry.clone(), env.clone());
    let cell = Cell::new(actor, env.clone(), entry.clone(), entry.generation());
    entry.set_state(ActorState::Running);
    spec.install(&mailbox);
    drop(mailbox);
    let fenced = entry.clone();
    let life = Life::new(context, cell, || {
        fenced.set_state(ActorState::BackingOff);
        spec.fence();
    });
    let exit = tokio::select! {
        biased;
        () = until_stopped(stopped) => Exit::Stopped,
        exit = life => exit,
    };
    match exit {
        Exit::Stopped => {
            spec.fence();
            None
        }
        Exit::Panicked(panic) => Some(panic),
    }
}

async fn until_stopped(stopped: &mut watch::Receiver<bool>) {
    // An error means the handle was dropped, so no stop request can arrive.
    if stopped.wait_for(|stop| *stop).await.is_err() {
        std::future::pending::<()>().await;
    }
}

fn record(env: &Env, entry: &ActorEntry, verdict: &'static str, panic: &str) {
    // A panic message may contain a key.
    let panic = troupe_storage::failure::redact(panic);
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
        name: entry.name.clone(),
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
    let generation = entry.next_generation();
    let context = Context::<Cell<A>>::new();
    let mailbox = Mailbox::new(context.address(), entry.clone(), env.clone());
    let cell = Cell::new(build(&mailbox), env.clone(), entry.clone(), generation);
    entry.set_state(ActorState::Running);
    let life = Life::new(context, cell, || {});
    let env = env.clone();
    let spawner = env.spawner.clone();
    spawner.spawn_local(Box::pin(async move {
        let exit = tokio::select! {
            biased;
            () = env.power.until_cut() => Exit::Stopped,
            exit = life => exit,
        };
        match exit {
            Exit::Stopped => entry.set_state(ActorState::Stopped),
            Exit::Panicked(panic) => {
                record(&env, &entry, "escalate", &panic);
                troupe_storage::failure::abort_process(&format!("{} crashed: {panic}", entry.name));
            }
        }
    }));
    mailbox
}
