//! Dispatches the requests about scheduling.
use crate::core::Turn;
use crate::core::serving::{MAX_PAGE, Serving, check_limit, refuse};
use troupe_types::pd::PdError;
use troupe_types::pd::schedule::{
    ScheduleReply as Reply, ScheduleRequest as Request, StoreTuning, Switch,
};
use troupe_types::{Code, UnixMillis, to_millis};

impl Serving {
    pub(in crate::core) fn on_schedule_request(
        &mut self,
        request: Request,
        turn: &mut Turn<'_>,
    ) -> Result<Reply, PdError> {
        let (now, done) = (turn.now, |()| Reply::Done);
        match request {
            Request::ReportHealth { store, health } => self.on_health(store, health, now).map(done),
            Request::ReportSilent { store, silent } => {
                self.on_silent(store, &silent, now).map(done)
            }
            Request::ReportSharing(report) => self.on_sharing(report, turn).map(done),
            Request::Scores => Ok(Reply::Scores(self.scores(now))),
            Request::TuneStore { store, region_weight, leader_weight, snapshots } => {
                let change = |old: StoreTuning| StoreTuning {
                    region_weight: region_weight.unwrap_or(old.region_weight),
                    leader_weight: leader_weight.unwrap_or(old.leader_weight),
                    snapshots: snapshots.unwrap_or(old.snapshots),
                };
                self.on_tune_store(store, change, turn).map(done)
            }
            Request::LabelNode { store, changes } => self.on_label_node(store, &changes).map(done),
            Request::Schedulers => Ok(Reply::Schedulers(self.schedulers(turn))),
            Request::SwitchScheduler { scheduler, .. }
            | Request::PauseScheduler { scheduler, .. }
                if !self.has(scheduler) =>
            {
                refuse(Code::NotSupported, "this scheduler needs every node to be upgraded")
            }
            Request::SwitchScheduler { scheduler, is_on } => {
                self.set_switch(scheduler, if is_on { Switch::On } else { Switch::Off });
                Ok(Reply::Schedulers(self.schedulers(turn)))
            }
            Request::PauseScheduler { scheduler, length } => {
                let millis = to_millis(length);
                // The end of a pause must not switch on what was off.
                if self.state.switches.get(&scheduler) != Some(&Switch::Off) {
                    self.set_switch(
                        scheduler,
                        Switch::PausedUntil(UnixMillis(turn.unix.0.saturating_add(millis))),
                    );
                }
                Ok(Reply::Schedulers(self.schedulers(turn)))
            }
            Request::Operators(filter) => self.find_operators(filter, turn).map(Reply::Operators),
            Request::CancelOperator { id } => {
                self.on_cancel_operator(id, turn).map(Reply::Operators)
            }
            Request::PlanOperator { region, request } => {
                self.on_plan_operator(region, request, turn).map(|it| Reply::Operators(vec![it]))
            }
            Request::Rules => Ok(Reply::Rules(self.placement_rules())),
            Request::SetRule(rule) => self.on_set_placement_rule(rule).map(done),
            Request::RemoveRule(name) => self.on_remove_placement_rule(&name).map(done),
            Request::CheckRules { range, set, remove } => {
                self.check_rules(&range, set.as_ref(), remove.as_ref(), now).map(Reply::RuleCheck)
            }
            Request::SetRestrictions(new) => self.on_set_restrictions(new, turn.unix).map(done),
            Request::FindUnserved { from } => {
                self.find_unserved(&from, now).map(|it| Reply::Unserved(it.into()))
            }
            Request::WithoutMajority => self.without_majority(now).map(Reply::WithoutMajority),
            Request::GiveUp { outage, ranges } => self.on_give_up(&outage, ranges, turn).map(done),
            Request::Scatter(range) => self.on_scatter(range).map(done),
            Request::HotRegions { limit } => {
                let hottest = self.routes.hot().iter().rev().take(check_limit(limit, MAX_PAGE)?);
                Ok(Reply::HotRegions(
                    hottest.filter_map(|(_, id)| self.routes.get(*id)).cloned().collect(),
                ))
            }
            Request::Heat { period } => Ok(Reply::Heat(self.heat.columns(period, now))),
            Request::Settings => self.settings().map(Reply::Settings),
            Request::ChangeSettings { version, changes } => {
                self.on_change_settings(version, changes, turn).map(Reply::Settings)
            }
            Request::SettingChanges { limit } => {
                self.setting_changes(limit).map(Reply::SettingChanges)
            }
        }
    }
}
