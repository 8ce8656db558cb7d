//! Serves the requests for a busy key oldest first, by parking commands behind older
//! [claims](troupe_types::txn::turn).
//!
//! | command | is parked behind | when its time is up |
//! |---|---|---|
//! | a request for a turn | any older claim | learns of any lock, is told to ask again, and keeps its claim |
//! | a lock request that may wait | any older claim | runs |
//! | a prewrite with a ticket | any older claim on a key that it has not locked | runs |
//! | any other prewrite | the firm ones of those | runs |
//!
//! So a claim never makes a command fail, and parking is as safe as a slow network.
//!
//! A lock request that is woken from a lock's queue also claims its keys. Otherwise a client that writes
//! without pause would always be ahead of it in the latch queue.
use super::claims::{Claim, ClaimId, Parked, Rank};
use super::{CommandId, Output, SchedulerCore, Task};
use std::time::Duration;
use troupe_types::txn::deadlock::{WaitChange, WaitEdge};
use troupe_types::txn::{PessimisticAction, TxnCommand};
use troupe_types::{Key, Moment, RegionId, Timestamp};

/// Maximum time that a prewrite is parked. Its locks must not have expired by the time it writes them.
const MAX_PREWRITE_WAIT: Duration = Duration::from_secs(2);
/// How often a parked lock request looks whether the key has been locked. It then joins the lock's
/// queue, where the deadlock detector sees it.
const LOCK_REQUEST_RECHECK: Duration = Duration::from_millis(100);
/// How long the claim of a woken lock request lasts.
const WOKEN_HOLD: Duration = Duration::from_millis(250);
/// After this long, a lock request for several keys keeps its claim while it waits for the next of
/// them. Otherwise it might never find them all unlocked at once.
const KEEPS_CLAIM_AFTER: Duration = Duration::from_millis(100);

/// The claim that holds back a command.
pub(super) struct Ahead {
    rank: Rank,
    pub(super) edge: WaitEdge,
}

impl<W> Task<W> {
    /// Returns the command's rank and the keys on which claims hold it back, if they ever do.
    fn rank(&self) -> Option<(Rank, Vec<&Key>)> {
        if let TxnCommand::Prewrite(prewrite) = &*self.command {
            let ticket = self.hints.ticket();
            let rank = Rank {
                ticket: ticket.unwrap_or(prewrite.start_ts),
                may_overtake: ticket.is_none(),
            };
            let unlocked =
                prewrite.mutations.iter().filter(|it| it.pessimistic != PessimisticAction::Check);
            return Some((rank, unlocked.map(|mutation| &mutation.key).collect()));
        }
        self.command.lock_wait().filter(|_| !self.command.ends_lease())?;
        Some((Rank { ticket: self.start_ts(), may_overtake: false }, self.command.keys()))
    }

    pub(super) fn asks_for_turn(&self) -> bool {
        matches!(*self.command, TxnCommand::Turn(_))
    }

    /// Returns when the command stops waiting for locks and claims. The first call starts the clock.
    pub(super) fn start_waiting(&mut self, now: Moment) -> Moment {
        let wait = match *self.command {
            TxnCommand::Prewrite(_) => MAX_PREWRITE_WAIT.min(self.deadline.since(now) / 2),
            _ => self.command.lock_wait().unwrap_or_default(),
        };
        *self.wait_until.get_or_insert(now.after(wait).min(self.deadline))
    }
}

impl<W> SchedulerCore<W> {
    /// Places or renews the claim of a request for a turn. While the request waits for latches, which a
    /// slow disk may hold for long, the claim lasts until its deadline.
    pub(super) fn claim_turn(
        &mut self,
        task: &mut Task<W>,
        has_latches: bool,
        out: &mut Vec<Output<W>>,
    ) {
        let TxnCommand::Turn(turn) = &*task.command else { return };
        let (hold, is_firm) = (Duration::from_millis(turn.hold_ms), turn.is_firm);
        let wait_end = task.start_waiting(self.now).max(self.now);
        let until = if has_latches { wait_end.after(hold) } else { task.deadline };
        self.claim(task, until, is_firm, out);
    }

    /// Claims the keys of a lock request that has been woken. Returns its ticket.
    pub(super) fn claim_woken(
        &mut self,
        task: &Task<W>,
        out: &mut Vec<Output<W>>,
    ) -> Option<Timestamp> {
        let ticket = task.command.lock_request()?.start_ts;
        self.claim(task, self.now.after(WOKEN_HOLD), true, out);
        Some(ticket)
    }

    /// Returns whether a woken lock request that is blocked on another key keeps its claim.
    pub(super) fn keeps_claim(&self, task: &Task<W>) -> bool {
        let left = task.wait_until.map(|until| until.since(self.now)).unwrap_or_default();
        !left.is_zero() && task.command.lock_wait() >= Some(left + KEEPS_CLAIM_AFTER)
    }

    fn claim(&mut self, task: &Task<W>, until: Moment, is_firm: bool, out: &mut Vec<Output<W>>) {
        let region = task.target.region;
        let keys = task.command.keys().into_iter().cloned().collect();
        let claim = Claim { keys, until, is_firm };
        let is_valid = self.led.contains_key(&region) && self.outdated_route(task).is_none();
        if is_valid && self.fits_among_waiters(claim.bytes()) {
            for id in self.claims.set((region, task.start_ts()), Some(claim)) {
                self.resume(id, out);
            }
        }
    }

    pub(super) fn end_claim(&mut self, id: ClaimId, out: &mut Vec<Output<W>>) {
        for id in self.claims.set(id, None) {
            self.resume(id, out);
        }
    }

    /// Call when the Store's tenure of `region` ends. The requests claim their keys again.
    pub(super) fn end_claims_in(&mut self, region: RegionId, out: &mut Vec<Output<W>>) {
        for id in self.claims.in_region(region) {
            self.end_claim(id, out);
        }
    }

    /// Returns the older claim that `task` has to wait for.
    pub(super) fn claim_ahead(&self, task: &Task<W>) -> Option<Ahead> {
        if self.claims.is_empty() {
            return None;
        }
        let (rank, keys) = task.rank()?;
        let ahead = |key: &Key| {
            let holder = self.claims.ahead_of(key, rank)?;
            // The claimant may be waiting for the lock of this very transaction. A prewrite must
            // learn of any other lock at once, because its client decides how long to wait for that.
            let is_prewrite = matches!(*task.command, TxnCommand::Prewrite(_));
            let passes =
                self.waits.holder(key).is_some_and(|it| is_prewrite || it == task.start_ts());
            (!passes).then(|| WaitEdge { waiter: rank.ticket, holder, key: key.clone() })
        };
        let edge = keys.into_iter().find_map(ahead)?;
        (task.asks_for_turn() || self.may_park(task)).then_some(Ahead { rank, edge })
    }

    pub(super) fn may_park(&self, task: &Task<W>) -> bool {
        task.wait_until.is_none_or(|until| self.now < until)
            && self.has_room_to_wait(task.command.approximate_bytes())
    }

    /// Releases the command's latches, and parks it behind the claim.
    pub(super) fn park(
        &mut self,
        id: CommandId,
        mut task: Task<W>,
        Ahead { rank, edge }: Ahead,
        out: &mut Vec<Output<W>>,
    ) {
        if let Some(key) = self.finish(id, out).woken_on {
            self.wake_oldest(&key, out);
        }
        let key = edge.key.clone();
        if task.asks_for_turn() {
            task.last_wait = Some(Box::new(edge.clone()));
        }
        let mut until = task.start_waiting(self.now);
        if task.command.lock_request().is_some() {
            until = until.min(self.now.after(LOCK_REQUEST_RECHECK));
        }
        self.claims.park(id, Parked { task, rank, key, until });
        out.push(Output::Parked(WaitChange::Waiting(edge)));
    }

    /// Takes a command out of its line.
    pub(super) fn unpark(&mut self, id: CommandId, out: &mut Vec<Output<W>>) -> Option<Task<W>> {
        let Parked { task, rank, key, .. } = self.claims.unpark(id)?;
        out.push(Output::Parked(WaitChange::Ended { waiter: rank.ticket, key }));
        Some(task)
    }

    /// Sends a parked command back to the latches, where it is checked again.
    fn resume(&mut self, id: CommandId, out: &mut Vec<Output<W>>) {
        let Some(task) = self.unpark(id, out) else { return };
        self.woken.insert((task.start_ts(), id));
        self.enqueue(id, task, None);
    }

    pub(super) fn end_overdue_turns(&mut self, out: &mut Vec<Output<W>>) {
        while let Some(id) = self.claims.expired(self.now) {
            self.end_claim(id, out);
        }
        while let Some(id) = self.claims.overdue(self.now) {
            self.resume(id, out);
        }
    }

    /// Returns the caller of a command of `ticket` that waits for `key`, parked or in the lock's queue.
    #[must_use]
    pub fn waiter(&self, ticket: Timestamp, key: &Key) -> Option<&W> {
        let queued = || Some(&self.waits.get(self.waits.of_txn(ticket, key).pop()?)?.task);
        let parked = self.claims.parked_of(ticket, key).map(|(_, task)| task).next();
        parked.or_else(queued).map(|task| &task.waiter)
    }
}
