//! A bootstrapped cluster of fake Regions that split and merge by the replicas' own rules.
use super::operators::{Group, send, views};
use super::*;
use troupe_storage::range_change as change;
use troupe_types::key::raw_key;
use troupe_types::pd::{OperatorRequest, OperatorState, OperatorView, RangeEvent, RegionRoute};
use troupe_types::range_change::{RangeChange, SplitCause};
use troupe_types::request::AdminCommand;
use troupe_types::{LogIndex, SYSTEM_REGION};

pub(super) const STORES: u64 = 5;
pub(super) const BY_SIZE: SplitCause = SplitCause::Size { bytes: 300, limit: 256 };

pub(super) struct World {
    pub pd: Bench,
    options: PdOptions,
    /// The Regions of the raw space.
    pub groups: BTreeMap<RegionId, Group>,
    /// The Regions that have changed since their last report.
    pub changed: BTreeSet<RegionId>,
    /// Sources that ignore their targets.
    pub stubborn: BTreeSet<RegionId>,
    /// Number of splits and merges applied.
    pub completed: u64,
}

pub(super) fn key(text: &str) -> Key {
    raw_key(0, text.as_bytes())
}

pub(super) fn keys(texts: &[&str]) -> Vec<Key> {
    texts.iter().map(|text| key(text)).collect()
}

pub(super) fn split(region: RegionId, texts: &[&str], cause: SplitCause) -> PdRequest {
    PdRequest::AddOperator { region, request: OperatorRequest::Split { keys: keys(texts), cause } }
}

pub(super) fn merge(region: RegionId, source: RegionId) -> PdRequest {
    PdRequest::AddOperator { region, request: OperatorRequest::Merge { source } }
}

impl World {
    /// Creates one Region, on Stores 1 to 3. No Store confirms the bootstrap.
    pub fn new() -> Self {
        Self::with(PdOptions::for_tick(TICK), 1)
    }

    pub fn with(options: PdOptions, regions: u32) -> Self {
        let plan = Some(bootstrap_plan(3, regions));
        let mut pd = Bench::with_options(1, &Rows::default(), plan, options.clone());
        pd.lead();
        for id in 2..=STORES {
            pd.join(id);
            pd.heartbeat(id - 1, false);
        }
        let initial = pd.heartbeat(1, false).create.into_iter();
        let raw = initial.filter(|region| KeyRange::raw_space().covers(&region.range));
        let groups = raw.map(|region| (region.id, Group::of(region, 1))).collect();
        let (changed, stubborn) = (BTreeSet::new(), BTreeSet::new());
        let mut world = Self { pd, options, groups, changed, stubborn, completed: 0 };
        world.report_all();
        world
    }

    /// Replaces PD's leader. The new one has not heard from any Region.
    pub fn fail_over(&mut self) {
        let mut pd = Bench::with_options(2, &self.pd.rows, None, self.options.clone());
        (pd.now, pd.unix) = (self.pd.now, self.pd.unix);
        pd.lead();
        self.pd = pd;
    }

    pub fn report_all(&mut self) {
        for store in 1..=STORES {
            self.pd.heartbeat(store, false);
        }
        send(report(&region(SYSTEM_REGION.get(), KeyRange::system(), &[1, 2, 3]), 1), &mut self.pd);
        for id in self.groups.keys().copied().collect::<Vec<_>>() {
            self.report(id);
        }
    }

    /// Returns the Region that holds the user key `text`.
    pub fn at(&self, text: &str) -> RegionId {
        self.owner(&key(text)).unwrap().id
    }

    pub fn owner(&self, key: &Key) -> Option<&Region> {
        self.groups.values().map(|it| &it.region).find(|it| it.range.contains(key))
    }

    pub fn group(&mut self, id: RegionId) -> &mut Group {
        self.groups.get_mut(&id).unwrap()
    }

    /// Sends a report and returns the command in the reply, without applying it.
    pub fn peek(&mut self, id: RegionId) -> Option<AdminCommand> {
        self.changed.remove(&id);
        send(self.groups.get(&id)?.to_report(), &mut self.pd)
    }

    pub fn report(&mut self, id: RegionId) -> Option<AdminCommand> {
        let command = self.peek(id)?;
        self.obey(id, &command);
        Some(command)
    }

    pub fn obey(&mut self, id: RegionId, command: &AdminCommand) {
        let region = self.group(id).region.clone();
        let step = match command {
            AdminCommand::Split { children } => {
                Some(RangeChange::Split { children: children.clone() })
            }
            AdminCommand::Merge { source } if region.merge == Merge::None => {
                assert_eq!(change::merge_refusal(&region, source), None);
                Some(RangeChange::Expect { source: source.id, epoch: source.epoch })
            }
            AdminCommand::Merge { source } => change::target_step(&region, source),
            AdminCommand::CancelMerge => Some(RangeChange::Cancel),
            _ => {
                assert_eq!(region.merge, Merge::None, "{command:?} during a merge");
                self.changed.insert(id);
                return self.group(id).obey(command);
            }
        };
        step.iter().for_each(|step| self.apply(id, step));
    }

    pub fn apply(&mut self, id: RegionId, step: &RangeChange) {
        let group = self.group(id);
        assert_eq!(change::refusal(&group.region, step), None, "{step:?}");
        let (after, children) = change::apply(&group.region, step, LogIndex(9));
        let leader = group.leader.get();
        group.region = after;
        self.changed.insert(id);
        self.completed += u64::from(!children.is_empty());
        for child in children {
            self.changed.insert(child.id);
            self.groups.insert(child.id, Group::of(child, leader));
        }
        if let RangeChange::Absorb { source } = step {
            self.groups.remove(&source.id);
            self.completed += 1;
        }
    }

    /// Lets Region `id` freeze or seal if it is expected. Targets learn of this only from PD.
    pub fn follow_target(&mut self, id: RegionId) {
        let Some(Group { region, .. }) = self.groups.get(&id) else { return };
        let expecting = Merge::Expecting { source: id, epoch: region.epoch };
        let step = match self.groups.values().find(|it| it.region.merge == expecting) {
            _ if self.stubborn.contains(&id) => return,
            _ if matches!(region.merge, Merge::Frozen(_)) => RangeChange::Seal,
            Some(Group { region: target, .. }) => {
                RangeChange::Freeze { target: target.id, target_version: target.epoch.version }
            }
            None => return,
        };
        self.apply(id, &step);
    }

    /// Runs `ticks` ticks. Idle Regions report only if PD asks them to.
    pub fn run(&mut self, ticks: u32) {
        for _ in 0..ticks {
            self.pd.tick(true);
            let merging = self.groups.values().filter(|it| it.region.merge != Merge::None);
            let mut due: BTreeSet<RegionId> = merging.map(|it| it.region.id).collect();
            due.extend(std::mem::take(&mut self.changed));
            due.append(&mut self.pd.woken);
            for id in due {
                self.report(id);
            }
            for id in self.groups.keys().copied().collect::<Vec<_>>() {
                self.follow_target(id);
            }
        }
    }

    /// Splits the Region that holds `texts`, and waits until all parts have reported.
    pub fn split_at(&mut self, texts: &[&str], cause: SplitCause) {
        assert_eq!(self.pd.code(split(self.at(texts[0]), texts, cause)), "ok");
        self.run(2);
        assert_eq!(self.latest().state, OperatorState::Succeeded);
    }

    /// Returns the user keys at which Regions start, apart from the first.
    pub fn boundaries(&self) -> Vec<String> {
        let starts: BTreeSet<&Key> =
            self.groups.values().map(|it| &it.region.range.start).collect();
        starts.iter().skip(1).map(|start| String::from_utf8_lossy(&start[4..]).into()).collect()
    }

    pub fn routes(&mut self) -> Vec<RegionRoute> {
        match self.pd.ask(PdRequest::Regions { range: KeyRange::raw_space(), limit: 1000 }) {
            Ok(PdReply::Routes(routes)) => routes,
            other => panic!("unexpected {other:?}"),
        }
    }

    pub fn assert_no_gap(&mut self) {
        let KeyRange { start: mut next, end } = KeyRange::raw_space();
        for route in self.routes() {
            assert_eq!(route.region.range.start, next);
            next = route.region.range.end;
        }
        assert_eq!(next, end);
    }

    pub fn assert_routes_are_true(&mut self) {
        let known = self.routes().into_iter().map(|it| (it.region.id, it.region));
        let actual = self.groups.iter().map(|(id, it)| (*id, it.region.clone()));
        assert_eq!(known.collect::<BTreeMap<_, _>>(), actual.collect());
    }

    /// Returns the newest operator.
    pub fn latest(&mut self) -> OperatorView {
        views(&mut self.pd).remove(0)
    }

    pub fn history(&mut self) -> Vec<RangeEvent> {
        match self.pd.ask(PdRequest::RangeHistory { region: None, limit: 500 }) {
            Ok(PdReply::RangeHistory(events)) => events,
            other => panic!("unexpected {other:?}"),
        }
    }

    pub fn pins(&mut self) -> Vec<Key> {
        match self.pd.ask(PdRequest::Pins { range: KeyRange::raw_space(), limit: 1000 }) {
            Ok(PdReply::Pins(pins)) => pins,
            other => panic!("unexpected {other:?}"),
        }
    }

    /// Returns the number of PD's rows that start with `prefix`.
    pub fn rows(&self, prefix: &str) -> usize {
        self.pd.rows.scan(&KeyRange::prefix(prefix.as_bytes())).len()
    }
}
