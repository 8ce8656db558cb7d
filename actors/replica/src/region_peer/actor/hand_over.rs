//! Hands keys over to another leader or Region without losing their locks.
//!
//! A leader keeps new pessimistic locks in memory only (see `txn_scheduler/core/memory_locks.rs`).
//! It replicates them before a leader transfer, before a split, and before it freezes for a merge, so
//! that whoever serves the keys next finds the locks in the data. For a transfer:
//!
//! ```text
//!  RegionPeer                        TxnScheduler                              Raft log
//!  transfer requested in term T
//!  ├─ PersistLocks { T } ──────────► 1. closes the Region for T
//!  │                                 2. waits for running commands
//!  │                                 3. proposes all in-memory locks ─────────► in T only
//!  │◄──────────────────── Done ───── 4. drops them from memory
//!  └─ 5. transfers leadership; the next leader has the whole log
//! ```
//! * **Closed**: no command that starts after step 1 keeps a lock in memory in T. Its locks are
//!   replicated like prewrites, and likewise rejected while raft-rs transfers leadership.
//! * **Waits for running commands**: step 3 latches every key with an in-memory lock, and every key
//!   of a command that was running at step 1 and may still add one. It therefore misses no lock and
//!   never overtakes a prewrite that is about to replace one.
//! * **In T only**: locks from T are never stored in a later term, when other transactions may have
//!   locked the keys.
//! * **Always proceeds**: after [`PERSIST_LOCKS_TIMEOUT`] the change goes ahead without the locks, which are
//!   lost as in a crash. A leader with a hung disk must not keep its Region.
//!
//! | event | consequence |
//! |---|---|
//! | the change is rejected, or the split is applied | the replica reopens the Region; in-memory locking resumes |
//! | the target does not take over | T ends anyway (see `core/lease.rs`); the locks are replicated |
//! | the leader dies before the entry commits | as in any crash: a lost lock causes at most a conflict |
//! | the leader dies after it commits | the next leader has the locks |
//! | T ends before step 3 | its locks are already gone; nothing is proposed |
//! | the scheduler crashes | the in-memory locks are lost; the transfer proceeds by the timeout |
use super::RegionPeer;
use crate::region_peer::PeerMessage;
use crate::txn_scheduler::SchedulerMessage;
use crate::txn_scheduler::core::{Input as SchedulerInput, Tenure};
use std::time::Duration;
use troupe_runtime::cell::{Cx, ReplyTo};
use troupe_types::request::RegionTarget;
use troupe_types::txn::TxnCommand;

/// How long a change waits for the locks to be replicated.
const PERSIST_LOCKS_TIMEOUT: Duration = Duration::from_secs(1);

/// The state of a replica's hand-overs.
#[derive(Default)]
pub(super) struct HandOvers {
    /// Number of changes that wait for locks to be replicated.
    waiting: usize,
    /// The scheduler keeps no new locks in memory until it is told otherwise.
    is_closed: bool,
}

impl HandOvers {
    pub(super) fn is_idle(&self) -> bool {
        self.waiting == 0 && !self.is_closed
    }
}

impl RegionPeer {
    /// The Store repeats this request until it succeeds, so close the Region only if another replica
    /// can take over.
    pub(super) fn step_aside(&mut self, require_free_space: bool, cx: &mut Cx<'_, Self>) {
        if self.hand_overs.waiting == 0 && self.core.may_step_aside(require_free_space) {
            self.hand_over(PeerMessage::StepAside { require_free_space }, cx);
        }
    }

    /// Acts on `neighbours_seen`, which tells a source to freeze. The Store repeats it with every tick.
    pub(super) fn freeze(&mut self, neighbours_seen: PeerMessage, cx: &mut Cx<'_, Self>) {
        if self.hand_overs.waiting == 0 {
            self.hand_over(neighbours_seen, cx);
        }
    }

    /// Replicates the in-memory locks, then executes `order`, which gives up leadership or keys.
    pub(super) fn hand_over(&mut self, order: PeerMessage, cx: &mut Cx<'_, Self>) {
        let Some(Tenure { term, .. }) =
            self.serves.filter(|_| !self.core.is_giving_up_leadership())
        else {
            self.step(order, cx);
            return;
        };
        self.hand_overs.waiting += 1;
        self.hand_overs.is_closed = true;
        let (reply, persisted) = ReplyTo::channel();
        let command = TxnCommand::PersistLocks { term };
        let target = RegionTarget { region: self.region, epoch: self.epoch };
        let deadline = cx.now().after(PERSIST_LOCKS_TIMEOUT);
        let message = SchedulerMessage::submit(command, target, deadline, reply);
        let asked = self.parts.scheduler.tell(message);
        let timeout = cx.env().spawner.sleep(PERSIST_LOCKS_TIMEOUT);
        let settled = async move {
            if asked.is_ok() {
                tokio::select! {
                    biased;
                    _ = persisted => {}
                    () = timeout => {}
                }
            }
        };
        cx.spawn(settled, move |peer, (), cx| {
            peer.hand_overs.waiting -= 1;
            peer.step(order, cx);
        });
    }

    /// Lets the scheduler keep locks in memory again once no change is under way.
    pub(super) fn reopen_lock_table(&mut self) {
        let HandOvers { waiting: 0, is_closed: true } = self.hand_overs else { return };
        if !self.core.is_giving_up_leadership() && !self.core.has_unapplied_change() {
            self.hand_overs.is_closed = false;
            self.tell_scheduler(SchedulerInput::Reopen(self.region));
        }
    }
}
