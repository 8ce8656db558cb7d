//! Decides which ticks a replica can do without.
//!
//! Among thousands of replicas, a tick costs about as much as a message, because nothing of the
//! replica is in the CPU's caches. Between writes, most ticks change nothing: a pledged follower does
//! not count towards an election, and a leader whose followers have every entry only waits to rest.
//! Such a replica *dozes*, and its Store leaves it out until the next tick that matters.
//!
//! Every flush decides anew, so any input can end a doze, including a change of support. As with sleep,
//! safety does not depend on it: leases count time, and missed ticks only delay campaigns.
use super::RegionCore;
use raft::StateRole;
use serde::{Deserialize, Serialize};
use troupe_types::{Moment, Peer, SYSTEM_REGION};

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Doze {
    until: Moment,
    /// It is a leader at rest, whose ticks would count support as contact.
    is_resting_leader: bool,
}

impl<W> RegionCore<W> {
    /// Returns the time before which this replica needs no tick. Call after a flush.
    pub fn dozes_until(&self) -> Moment {
        self.doze.until
    }

    /// Makes up for the ticks that were left out. Call before each input.
    pub(super) fn end_doze(&mut self) {
        if std::mem::take(&mut self.doze).is_resting_leader {
            // Just before now, or it would pass for the answer to a heartbeat that this input causes.
            self.count_support_as_contact(Moment(self.now.0.saturating_sub(1)));
        }
    }

    pub(super) fn begin_doze(&mut self) {
        // Support expires without an input, so some ticks remain. The last one set `leader_known`.
        let next_check = self.leader_known.after(self.options.election_timeout() / 2);
        let latest = next_check.min(self.rest.last_used.after(self.options.sleep_after));
        if self.now >= latest || self.support.is_stalled {
            return;
        }
        let doze = match self.is_leader() {
            true => self.doze_as_leader().or_else(|| self.doze_until_answered()),
            false => self.doze_as_follower(),
        };
        if let Some(doze) = doze {
            self.doze = Doze { until: doze.until.min(latest), ..doze };
        }
    }

    fn doze_as_leader(&self) -> Option<Doze> {
        let is_served = |it: &Peer| self.support.is_usable(it.store) && self.has_all_entries(it.id);
        let may_doze = self.is_settled()
            && self.others().all(is_served)
            && self.node.raft.lead_transferee.is_none()
            && !self.needs_timed_lease();
        if !may_doze {
            return None;
        }
        let next_report = self.last_report.after(self.options.report_interval);
        if self.announcement().is_some() {
            // After a request, the next tick ends the rest, and heartbeats then find a lost follower.
            let is_idle = self.now.since(self.rest.last_used) >= self.pause_before_rest();
            let rests = is_idle && self.others().all(|it| self.is_current(it.id));
            return rests.then_some(Doze { until: next_report, is_resting_leader: true });
        }
        // A request that sends the followers nothing must not put off their heartbeat.
        let heard = self.others().map(|it| self.last_contact.get(&it.id).map(|heard| heard.at));
        let since = heard.map(Option::unwrap_or_default).fold(self.rest.last_used, Moment::min);
        let until = since.after(self.pause_before_rest()).min(next_report);
        Some(Doze { until, is_resting_leader: false })
    }

    /// The answers that this leader lacks may be waiting for its next input. It looks for them when it
    /// would announce its rest, or repeat that.
    fn doze_until_answered(&self) -> Option<Doze> {
        let log = &self.node.raft.raft_log;
        let may_doze = self.awaits_only_late_answers()
            && log.persisted == log.last_index()
            && self.others().all(|it| self.support.is_usable(it.store))
            && !self.must_step_down()
            && !self.needs_timed_lease();
        let last_sent = match self.announcement() {
            // After a request, the next tick ends the rest.
            Some((at, _)) if at <= self.rest.last_used => return None,
            Some((at, _)) => at,
            None => self.proposals.last_sent(),
        };
        let next_report = self.last_report.after(self.options.report_interval);
        let until = last_sent.after(self.pause_before_rest()).min(next_report);
        may_doze.then_some(Doze { until, is_resting_leader: false })
    }

    fn doze_as_follower(&self) -> Option<Doze> {
        let (pledge, region) = (self.binding_pledge()?, self.region());
        let promise = self.support.promise_to(pledge.leader.store);
        let may_doze = self.node.raft.state == StateRole::Follower
            && self.follows(pledge)
            && promise.epoch <= pledge.epoch
            && !promise.is_missed
            && !self.pledged.has_doubts
            && region.id != SYSTEM_REGION
            && !region.merge.is_under_way()
            && !self.has_left()
            && !self.halted
            && self.reads.is_empty()
            && self.snapshots.is_idle()
            && !self.backlog.is_collecting();
        let heard = self.last_contact.get(&pledge.leader.id).map_or(self.started, |it| it.at);
        let needs_no_leader = self.is_quiet() || self.waits_only_for_apply();
        let until = if needs_no_leader { Moment::NEVER } else { heard.after(self.patience()) };
        may_doze.then_some(Doze { until, is_resting_leader: false })
    }
}
