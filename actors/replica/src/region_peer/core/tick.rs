//! What a replica does with each tick.
use super::{Output, RegionCore};

impl<W> RegionCore<W> {
    pub(super) fn on_tick(&mut self, out: &mut Vec<Output<W>>) {
        if self.has_left() && self.snapshots.installing.is_none() {
            // The replica applied its own removal, but crashed before it was destroyed.
            return self.destroy(out);
        }
        self.set_priority();
        self.campaign_early();
        self.repeat_vote_requests();
        self.follow_support(out);
        if self.is_leader() {
            if self.needs_heartbeats() {
                self.node.tick();
            }
        } else {
            self.rest_as_follower();
            if self.may_campaign()
                && (self.binding_pledge().is_none() || planted!(PledgedCampaigns))
            {
                self.node.tick();
            } else {
                // Keep the election clock running so that this replica can still vote for another.
                self.node.raft.election_elapsed += 1;
            }
            self.send_notes(out);
        }
        self.expire_reads(out);
        self.expire_donation();
        if self.is_leader() {
            self.tick_leader(out);
        } else {
            self.forget_silent_leader();
        }
        if self.node.raft.leader_id != raft::INVALID_ID {
            self.leader_known = self.now;
        }
    }

    fn tick_leader(&mut self, out: &mut Vec<Output<W>>) {
        self.tick_donors(out);
        // PD's replies drive the steps of a merge.
        let is_merging = self.region().merge.is_under_way();
        if is_merging || self.now.since(self.last_report) >= self.options.report_interval {
            self.report_due = true;
        }
        match self.node.raft.lead_transferee {
            Some(target) => self.pursue_transfer(target),
            None if self.lease.is_forfeited() => self.end_term(),
            None if self.must_step_down() => self.step_aside(false, out),
            None if self.needs_timed_lease() && !self.node.raft.has_pending_conf() => {
                self.forfeit_lease(out);
                self.end_term();
            }
            None => self.renew_idle_lease(),
        }
    }
}
