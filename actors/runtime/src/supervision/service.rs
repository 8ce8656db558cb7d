//! Supervises an actor that has no state to lose, and is therefore restarted indefinitely.
use super::{ChildHandle, ChildSpec, Policy, StartFailure, Verdict, supervise};
use crate::cell::slot::MailboxSlot;
use crate::cell::{ActorBehavior, Mailbox};
use crate::env::Env;
use crate::registry::ActorId;
use troupe_types::Generation;

/// Starts the actor that `build` returns under `parent`, and keeps its mailbox in `slot`.
pub fn start_service<A: ActorBehavior>(
    env: &Env,
    (parent, name): (ActorId, String),
    slot: MailboxSlot<A>,
    build: impl FnMut(Generation) -> A + 'static,
) -> ChildHandle {
    supervise(env, parent, Service { name, slot, build: Box::new(build) })
}

struct Service<A: ActorBehavior> {
    name: String,
    /// Also keeps the actor alive: it stops when its last address is dropped.
    slot: MailboxSlot<A>,
    build: Box<dyn FnMut(Generation) -> A>,
}

impl<A: ActorBehavior> ChildSpec for Service<A> {
    type Actor = A;

    fn name(&self) -> String {
        self.name.clone()
    }

    fn policy(&self) -> Policy {
        Policy::endless()
    }

    fn build(&mut self, generation: Generation) -> Result<A, StartFailure> {
        Ok((self.build)(generation))
    }

    fn install(&mut self, mailbox: &Mailbox<A>) {
        self.slot.install(mailbox);
    }

    fn fence(&mut self) {
        self.slot.clear();
    }

    fn ended(&mut self, _verdict: &Verdict) {
        self.slot.clear();
    }
}
