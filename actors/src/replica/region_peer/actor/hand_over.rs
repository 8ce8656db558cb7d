//! Transfers leadership without losing locks.
//!
//! A leader keeps new pessimistic locks in memory only (see `txn_scheduler/core/memory_locks.rs`).
//! It replicates them before a leader transfer, so that the next leader finds them in its data:
//!
//! ```text
//!  RegionPeer                        TxnScheduler                              Raft log
//!  transfer requested in term T
//!  ├─ PersistLocks { T } ──────────► 1. seals the Region for T
//!  │                                 2. waits for running commands
//!  │                                 3. proposes all in-memory locks ─────────► in T only
//!  │◄──────────────────── Done ───── 4. drops them from memory
//!  └─ 5. transfers leadership; the next leader has the whole log
//! ```
//! * **Sealed**: no command that starts after step 1 keeps a lock in memory in T. Its locks are
//!   replicated like prewrites, and likewise rejected while raft-rs transfers leadership.
//! * **Waits for running commands**: step 3 latches every key with an in-memory lock, and every key
//!   of a command that was running at step 1 and may still add one. It therefore misses no lock and
//!   never overtakes a prewrite that is about to replace one.
//! * **In T only**: locks from T are never stored in a later term, when other transactions may have
//!   locked the keys.
//! * **Always proceeds**: after [`PERSIST_LOCKS_TIMEOUT`] leadership is transferred without the locks, which are
//!   lost as in a crash. A leader with a hung disk must not keep its Region.
//!
//! | event | consequence |
//! |---|---|
//! | the transfer is rejected | the replica reports that it still leads; in-memory locking resumes |
//! | the target does not take over | T ends anyway (see `core/lease.rs`); the locks are replicated |
//! | the leader dies before the entry commits | as in any crash: a lost lock causes at most a conflict |
//! | the leader dies after it commits | the next leader has the locks |
//! | T ends before step 3 | its locks are already gone; nothing is proposed |
//! | the scheduler crashes | the in-memory locks are lost; the transfer proceeds by the timeout |
use super::RegionPeer;
use crate::replica::region_peer::PeerMessage;
use crate::replica::txn_scheduler::SchedulerMessage;
use crate::runtime::cell::{Cx, ReplyTo};
use std::time::Duration;
use troupe_types::Term;
use troupe_types::request::RegionTarget;
use troupe_types::txn::TxnCommand;

/// How long a leader transfer waits for the locks to be replicated.
const PERSIST_LOCKS_TIMEOUT: Duration = Duration::from_secs(1);

impl RegionPeer {
    /// The Store repeats this request until it succeeds, so seal the Region only if another replica
    /// can take over.
    pub(super) fn step_aside(&mut self, require_free_space: bool, cx: &mut Cx<'_, Self>) {
        if self.pending_transfers == 0 && self.core.may_step_aside(require_free_space) {
            self.hand_over(PeerMessage::StepAside { require_free_space }, cx);
        }
    }

    /// Replicates the in-memory locks, then executes `order`, which gives up leadership.
    pub(super) fn hand_over(&mut self, order: PeerMessage, cx: &mut Cx<'_, Self>) {
        let Some(term) = self.serves.filter(|_| !self.core.is_giving_up_leadership()) else {
            self.step(order, cx);
            return;
        };
        self.pending_transfers += 1;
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
            peer.pending_transfers -= 1;
            peer.step(order, cx);
            peer.unseal(term);
        });
    }

    /// Unseals the Region if the transfer was rejected and the replica still leads in `term`.
    fn unseal(&self, term: Term) {
        let still_leads = self.serves == Some(term) && !self.core.is_giving_up_leadership();
        if still_leads && self.pending_transfers == 0 {
            self.tell_scheduler(Some(self.me));
        }
    }
}
