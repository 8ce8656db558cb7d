//! A stable reference to the mailbox of a restartable actor.
use super::{ActorBehavior, Mailbox, Port, Refused};
use std::time::Duration;
use tokio::sync::watch;
use troupe_types::Moment;

/// Holds the current incarnation's mailbox, if any. Cheap to clone.
pub struct MailboxSlot<A: ActorBehavior>(watch::Sender<Option<Mailbox<A>>>);

impl<A: ActorBehavior> Clone for MailboxSlot<A> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<A: ActorBehavior> MailboxSlot<A> {
    /// Creates a slot without a mailbox.
    #[must_use]
    pub fn empty() -> Self {
        Self(watch::Sender::new(None))
    }

    /// Makes `mailbox` the current one.
    pub fn install(&self, mailbox: &Mailbox<A>) {
        self.0.send_replace(Some(mailbox.clone()));
    }

    /// Empties the slot, so that messages are refused.
    pub fn clear(&self) {
        self.0.send_replace(None);
    }

    /// Returns the current mailbox, unless the actor is down.
    pub fn get(&self) -> Option<Mailbox<A>> {
        self.0.borrow().clone()
    }

    /// Like [`Mailbox::tell_by`], for the current incarnation.
    pub fn tell_by(
        &self,
        message: A::Message,
        deadline: Moment,
    ) -> Result<(), (Refused, A::Message)> {
        match self.get() {
            Some(mailbox) => mailbox.tell_by(message, deadline),
            None => Err((Refused::Down { kind: A::KIND }, message)),
        }
    }

    /// Returns a port that sends to the current incarnation, and so remains valid across restarts.
    #[must_use]
    pub fn port(&self) -> Port<A::Message> {
        let slot = self.clone();
        Port::from_fn(move |message, deadline| slot.tell_by(message, deadline))
    }

    /// Returns the mailbox, waiting briefly if the actor is starting or restarting.
    pub async fn wait(&self, env: &crate::env::Env) -> Option<Mailbox<A>> {
        if let Some(mailbox) = self.get() {
            return Some(mailbox);
        }
        let mut changes = self.0.subscribe();
        let some = async move {
            let found = changes.wait_for(Option::is_some).await;
            found.ok().and_then(|mailbox| mailbox.clone())
        };
        let timeout = env.spawner.sleep(Duration::from_millis(250));
        tokio::select! {
            biased;
            mailbox = some => mailbox,
            () = timeout => None,
        }
    }
}
