//! Tracks a Store's commands while they are outside the scheduler: executing on the worker, or
//! proposed with no known outcome yet.
//!
//! A latch protects a key until the command's changes are in the engine, or are certain not to be
//! applied *in the term in which the command ran*. A proposal completes with an unknown outcome only if
//!
//! * its replica halts, and so stops serving in that term; or
//! * its replica crashes, is removed or installs a snapshot, and so stops leading in that term.
//!
//! An unknown outcome thus implies that the term is over on this Store. A later term decides whether
//! the entry takes effect. Before that term's leader executes a command, it applies one of its own
//! entries, and therefore every entry that survived. So an *in-doubt* command only needs to keep its
//! latches and published locks until the replica's view shows that it no longer serves in the term.
//! After that, no command can execute here in that term, and no reader can take a snapshot.
use super::concurrency::ConcurrencyManager;
use super::core::CommandId;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::Notify;
use troupe_types::{Key, RegionId, Term};

/// A command whose outcome is unknown.
#[derive(Debug)]
pub struct InDoubtCommand {
    pub id: CommandId,
    pub region: RegionId,
    /// The term in which the command ran.
    pub term: Term,
    /// Keys on which the command has published locks.
    pub published: Vec<Key>,
}

#[derive(Debug, Default)]
struct State {
    /// Sequence numbers of the active flights.
    flying: BTreeSet<u64>,
    next: u64,
    doubts: Vec<InDoubtCommand>,
}

/// A Store's in-flight and in-doubt commands. Survives scheduler restarts.
#[derive(Debug, Default)]
pub struct Flights {
    state: Mutex<State>,
    landed: Notify,
}

/// A guard held for the duration of a command's execution and proposal.
#[derive(Debug)]
pub struct Flight(Arc<Flights>, u64);

impl Drop for Flight {
    fn drop(&mut self) {
        self.0.state.lock().flying.remove(&self.1);
        self.0.landed.notify_waiters();
    }
}

impl Flights {
    /// Registers a new flight.
    #[must_use]
    pub fn begin(self: &Arc<Self>) -> Flight {
        let mut state = self.state.lock();
        let number = state.next;
        state.next += 1;
        state.flying.insert(number);
        Flight(self.clone(), number)
    }

    /// Marks a command as in doubt. Must be called before its [`Flight`] is dropped.
    pub fn doubt(&self, doubt: InDoubtCommand) {
        self.state.lock().doubts.push(doubt);
    }

    /// Returns whether any command is in doubt.
    #[must_use]
    pub fn has_doubts(&self) -> bool {
        !self.state.lock().doubts.is_empty()
    }

    /// Removes the in-doubt commands whose term `is_over`, withdraws their locks and returns their ids.
    pub fn settle_doubts(
        &self,
        concurrency: &ConcurrencyManager,
        is_over: impl Fn(RegionId, Term) -> bool,
    ) -> Vec<CommandId> {
        let mut state = self.state.lock();
        let all = std::mem::take(&mut state.doubts);
        let (over, open): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|doubt| is_over(doubt.region, doubt.term));
        state.doubts = open;
        drop(state);
        for doubt in &over {
            concurrency.withdraw(&doubt.published);
        }
        over.into_iter().map(|doubt| doubt.id).collect()
    }

    /// Returns the in-doubt commands.
    #[must_use]
    pub fn doubts(&self) -> BTreeSet<CommandId> {
        self.state.lock().doubts.iter().map(|doubt| doubt.id).collect()
    }

    /// Waits until nothing is in flight.
    pub async fn until_drained(&self) {
        self.until(|state| state.flying.is_empty()).await;
    }

    /// Waits for the current flights to finish, ignoring any that start later.
    pub async fn until_earlier_drained(&self) {
        let next = self.state.lock().next;
        self.until(|state| state.flying.first().is_none_or(|first| *first >= next)).await;
    }

    async fn until(&self, condition: impl Fn(&State) -> bool) {
        loop {
            // Register before checking, so a concurrent completion is not missed.
            let landed = self.landed.notified();
            if condition(&self.state.lock()) {
                return;
            }
            landed.await;
        }
    }
}
