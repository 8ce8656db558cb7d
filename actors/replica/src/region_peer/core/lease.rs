//! The leader lease: the period during which no other replica can become leader.
//!
//! A lease normally rests on support between Stores (`pledges.rs`). It is *timed* until a majority
//! of the voters' Stores gives support, and while a member runs an older build:
//!
//! If a majority acknowledges a message that the leader sent at time `t`, it votes for no other
//! replica before `t` plus the election timeout (check-quorum). The leader may therefore serve
//! reads locally for part of that period (Raft thesis 6.4.1). Three cases need care; each has a test:
//! * A leader transfer makes the target campaign immediately, and the request may arrive late. The
//!   first transfer therefore forfeits the lease for the rest of the term.
//! * A restarted replica has forgotten which leader it acknowledged, so it does not vote for one
//!   election timeout (see `RegionCore::may_vote`).
//! * A leader may be paused (suspended process, stuck disk), so it must check the clock after
//!   taking its snapshot of the data, not just before.
use super::pledges::Collected;
use crate::support::Backing;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use troupe_types::{Moment, Term};

/// Lease of one leader in one term.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    term: Term,
    until: Moment,
    /// A transfer was started in this term.
    forfeited: bool,
    /// `Some` once the leader has switched from a timed lease to one by support.
    pub(super) collected: Option<Collected>,
    /// What readers currently rely on, in a lease by support.
    pub(super) backing: Option<Arc<Backing>>,
}

impl Lease {
    /// Creates a lease for `term` that is invalid until first renewed.
    #[must_use]
    pub fn of_term(term: Term) -> Self {
        Self { term, ..Self::default() }
    }

    /// Returns the term that the lease belongs to.
    #[must_use]
    pub fn term(&self) -> Term {
        self.term
    }

    /// Extends the lease after a majority acknowledged a message sent at `sent` in `term`. Returns
    /// the new expiry time if it moved.
    pub fn renew(&mut self, term: Term, sent: Moment, length: Duration) -> Option<Moment> {
        let until = sent.after(length);
        let is_timed = self.collected.is_none() || planted!(BothLeases);
        if term != self.term || self.forfeited || !is_timed || until <= self.until {
            return None;
        }
        self.until = until;
        Some(until)
    }

    /// Ends the lease until it is next renewed.
    pub fn suspend(&mut self) {
        (self.until, self.backing) = (Moment(0), None);
    }

    /// Gives up the lease for the rest of the term.
    pub fn forfeit(&mut self) {
        self.forfeited = true;
        self.suspend();
    }

    /// Returns whether the lease was given up for the rest of the term.
    #[must_use]
    pub fn is_forfeited(&self) -> bool {
        self.forfeited
    }

    /// Returns the time remaining at `now`.
    #[must_use]
    pub fn left(&self, now: Moment) -> Duration {
        self.until.since(now)
    }

    /// Returns whether the lease is valid at `now`.
    #[must_use]
    pub fn is_valid(&self, now: Moment) -> bool {
        now < self.until
    }
}
