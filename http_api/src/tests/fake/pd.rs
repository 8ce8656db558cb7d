//! The in-memory cluster's Placement Driver.
use super::*;
use troupe_types::pd::access::{AccessReply, AccessRequest};
use troupe_types::pd::drops::DropReply;
use troupe_types::pd::homes::{
    Area, GeoReply, GeoRequest, GeoView, Home, HomeState, HomeStatus, Loss,
};
use troupe_types::pd::indexes::{CatalogChange, Index, IndexState};
use troupe_types::pd::schedule::{
    OperatorFilter, OperatorRecord, Origin, ScheduleReply, ScheduleRequest, Scheduler,
    SchedulerTotals, SchedulerView, Switch,
};
use troupe_types::pd::settings::Settings;

impl Fake {
    pub(super) fn ask_pd(&self, request: PdRequest) -> PdResult {
        if self.pd_down.load(Ordering::Relaxed) {
            return Err(PdError::Unavailable { why: "a planted failure".to_owned() });
        }
        let store_is_known = |store: StoreId| match store == STORE {
            true => Ok(()),
            false => Err(refused(Code::StoreNotFound)),
        };
        match request {
            PdRequest::RegionByKey { key } => Ok(routes(|r| r.range.contains(&key))),
            PdRequest::RegionById { region } => Ok(routes(|r| r.id == region)),
            PdRequest::Regions { range, limit } => {
                let overlap = regions().into_iter().filter(|r| r.range.intersect(&range).is_some());
                Ok(PdReply::Routes(overlap.take(limit as usize).map(route).collect()))
            }
            PdRequest::Cluster => Ok(PdReply::Cluster(Box::new(self.cluster()))),
            PdRequest::Timestamps { count } => {
                let last = self.last_ts.fetch_add(u64::from(count), Ordering::Relaxed);
                let last = Timestamp((1 << 60) + last + u64::from(count));
                Ok(PdReply::Timestamps { last, count })
            }
            PdRequest::AddOperator { region, request } => {
                let mut operators = self.operators.lock().unwrap();
                if operators.iter().any(|operator| operator.region == region) {
                    return Err(refused(Code::OperatorRunning));
                }
                let view = OperatorView {
                    id: operators.len() as u64 + 1,
                    region,
                    request,
                    state: OperatorState::Running,
                    steps: vec![("add a learner".to_owned(), false)],
                    age_ms: 0,
                    reason: None,
                };
                operators.push(view.clone());
                Ok(PdReply::Operator(view))
            }
            PdRequest::Schedule(request) => Ok(PdReply::Schedule(self.schedule(*request))),
            PdRequest::Access(request) => self.access(*request).map(PdReply::Access),
            PdRequest::Operator { id } => {
                let mut operators = self.operators.lock().unwrap();
                let views = operators.iter().filter(|view| view.id == id).cloned().collect();
                // Operators are finished by the second poll.
                operators.iter_mut().for_each(|view| view.state = OperatorState::Succeeded);
                Ok(PdReply::Operators(views))
            }
            PdRequest::DrainStore { store } => {
                store_is_known(store)?;
                *self.store_state.lock().unwrap() = StoreState::Leaving;
                Ok(PdReply::Done)
            }
            PdRequest::UndrainStore { store } => {
                store_is_known(store)?;
                *self.store_state.lock().unwrap() = StoreState::Up;
                Ok(PdReply::Done)
            }
            PdRequest::RemoveStore { store } => {
                store_is_known(store)?;
                Err(refused(Code::StoreNotEmpty))
            }
            PdRequest::Geo(request) => Ok(PdReply::Geo(self.geo(*request).into())),
            PdRequest::Drops(_) => Ok(PdReply::Drops(DropReply::Ranges(Vec::new()))),
            PdRequest::Join { .. }
            | PdRequest::Operators
            | PdRequest::Register { .. }
            | PdRequest::AllocateIds { .. }
            | PdRequest::StoreHeartbeat { .. }
            | PdRequest::AuditReplicas { .. }
            | PdRequest::CopyRoutes { .. }
            | PdRequest::Clock
            | PdRequest::RegionHeartbeat { .. }
            | PdRequest::ReportGcRound(_)
            | PdRequest::AdvanceGcSafePoint { .. } => panic!("a gateway never sends this request"),
            PdRequest::RangeHistory { region, limit } => {
                let events = self.events.lock().unwrap().clone().into_iter();
                let wanted = events.filter(|event| region.is_none_or(|id| id == event.region));
                Ok(PdReply::RangeHistory(wanted.take(limit as usize).collect()))
            }
            PdRequest::Pins { range, limit } => {
                let pins = self.pins.lock().unwrap().clone().into_iter();
                let wanted = pins.filter(|key| range.contains(key));
                Ok(PdReply::Pins(wanted.take(limit as usize).collect()))
            }
            PdRequest::Unpin { key } => {
                self.pins.lock().unwrap().retain(|pin| *pin != key);
                Ok(PdReply::Done)
            }
            PdRequest::KeepTogetherRules => {
                Ok(PdReply::KeepTogether(self.rules.lock().unwrap().clone()))
            }
            PdRequest::SetKeepTogether(rule) => {
                self.rules.lock().unwrap().push(rule);
                self.ask_pd(PdRequest::KeepTogetherRules)
            }
            PdRequest::RemoveKeepTogether { prefix } => {
                self.rules.lock().unwrap().retain(|rule| rule.prefix != prefix);
                self.ask_pd(PdRequest::KeepTogetherRules)
            }
            PdRequest::Catalog => Ok(PdReply::Catalog(self.catalog.lock().unwrap().clone())),
            PdRequest::ChangeCatalog(change) => self.change_catalog(*change),
            PdRequest::GcRound => Ok(PdReply::GcRound(self.gc_round.lock().unwrap().clone())),
            PdRequest::GcState => Ok(PdReply::Gc(self.gc.lock().unwrap().clone())),
            PdRequest::AdvanceTxnSafePoint { target } => {
                let mut gc = self.gc.lock().unwrap();
                gc.txn_safe_point = gc.txn_safe_point.max(target);
                Ok(PdReply::Gc(gc.clone()))
            }
            PdRequest::SetGcBarrier(barrier) => {
                let mut gc = self.gc.lock().unwrap();
                if barrier.ts < gc.txn_safe_point {
                    return Err(refused(Code::SnapshotGone));
                }
                gc.barriers.retain(|known| known.service != barrier.service);
                gc.barriers.push(barrier);
                Ok(PdReply::Gc(gc.clone()))
            }
            PdRequest::RemoveGcBarrier { service } => {
                let mut gc = self.gc.lock().unwrap();
                gc.barriers.retain(|known| known.service != service);
                Ok(PdReply::Gc(gc.clone()))
            }
        }
    }

    fn change_catalog(&self, change: CatalogChange) -> PdResult {
        let mut catalog = self.catalog.lock().unwrap();
        match change {
            CatalogChange::Create(definition) => match catalog.named(&definition.name) {
                Some(index) if index.definition == definition => {}
                Some(_) => return Err(refused(Code::IndexExists)),
                None => {
                    let id = catalog.indexes.len() as u64;
                    catalog.indexes.push(Index { id, definition, state: IndexState::DeleteOnly });
                }
            },
            CatalogChange::Drop { id } => catalog.indexes[id as usize].state = IndexState::Retiring,
            CatalogChange::Advance { .. } => panic!("a gateway never builds an index"),
        }
        Ok(PdReply::Catalog(catalog.clone()))
    }

    /// Only keeps the list of homes. The scenario `homes` asks a real PD.
    fn geo(&self, request: GeoRequest) -> GeoReply {
        let mut homes = self.homes.lock().unwrap();
        match request {
            GeoRequest::SetHome { prefix, goal } => {
                *homes = vec![Home {
                    area: Area(1),
                    prefix,
                    goal,
                    state: HomeState::Announced,
                    dropped_indexes: vec![],
                }];
            }
            GeoRequest::RemoveHome { prefix } => homes.retain(|it| it.prefix != prefix),
            GeoRequest::WhatIf { .. } => return GeoReply::Loss(Loss::default()),
            _ => {}
        }
        let status = |home| HomeStatus { home, misplaced: 0, outside: 0, is_checked: true };
        GeoReply::View(GeoView {
            homes: homes.iter().cloned().map(status).collect(),
            ..GeoView::default()
        })
    }

    /// Only records most changes. The scenario `placement` sends them to a real PD.
    fn schedule(&self, request: ScheduleRequest) -> ScheduleReply {
        if request.is_change() {
            self.scheduled.lock().unwrap().push(request.clone());
        }
        let settings = || self.settings.lock().unwrap();
        match request {
            ScheduleRequest::Operators(filter) => {
                let all = self.operators.lock().unwrap().clone().into_iter();
                let wanted = all.filter(|it| {
                    filter.id.is_none_or(|id| id == it.id)
                        && filter.region.is_none_or(|id| id == it.region)
                });
                let record = |operator| OperatorRecord {
                    operator,
                    origin: Origin::Manual,
                    purpose: "testing".to_owned(),
                    started: troupe_types::UnixMillis(0),
                    ended: None,
                };
                ScheduleReply::Operators(wanted.map(record).collect())
            }
            ScheduleRequest::CancelOperator { id } => {
                self.schedule(ScheduleRequest::Operators(OperatorFilter {
                    id: Some(id),
                    ..OperatorFilter::default()
                }))
            }
            ScheduleRequest::Schedulers
            | ScheduleRequest::SwitchScheduler { .. }
            | ScheduleRequest::PauseScheduler { .. } => {
                let view = |scheduler| SchedulerView {
                    scheduler,
                    switch: Switch::On,
                    verdict: String::new(),
                    totals: SchedulerTotals::default(),
                };
                ScheduleReply::Schedulers(Scheduler::ALL.map(view).into())
            }
            ScheduleRequest::Rules => {
                let changes = self.scheduled.lock().unwrap().clone().into_iter();
                let rules = changes.filter_map(|change| match change {
                    ScheduleRequest::SetRule(rule) => Some(rule),
                    _ => None,
                });
                ScheduleReply::Rules(rules.collect())
            }
            ScheduleRequest::FindUnserved { .. } => ScheduleReply::Unserved(Box::default()),
            ScheduleRequest::WithoutMajority => ScheduleReply::WithoutMajority(Default::default()),
            ScheduleRequest::Settings => ScheduleReply::Settings(settings().clone()),
            ScheduleRequest::ChangeSettings { version, changes } => {
                let values =
                    changes.into_iter().filter_map(|(key, value)| Some((key, value?))).collect();
                *settings() = Settings { version: version + 1, values };
                ScheduleReply::Settings(settings().clone())
            }
            _ => ScheduleReply::Done,
        }
    }

    fn access(&self, request: AccessRequest) -> Result<AccessReply, PdError> {
        let mut access = self.access.lock().unwrap();
        // Changes to join tokens only show in the version.
        if request.is_change() && !matches!(request, AccessRequest::Change(..)) {
            Arc::make_mut(&mut access).version += 1;
        }
        match request {
            AccessRequest::Change(change, author) => {
                let now = SystemClock.unix();
                let changed =
                    access.check_author(&author, now).and_then(|()| access.changed(change, now));
                *access =
                    Arc::new(changed.map_err(|(code, detail)| PdError::Refused { code, detail })?);
            }
            AccessRequest::AddJoinToken { token, .. } => {
                return Ok(AccessReply::Fingerprint(token));
            }
            AccessRequest::Enrol { .. } => {
                return Ok(AccessReply::Certificate {
                    node: NodeId(2),
                    chain: String::new(),
                    authority: String::new(),
                });
            }
            _ => {}
        }
        Ok(AccessReply::Access(access.clone()))
    }

    pub(in crate::tests) fn store_view(stats: StoreStats) -> StoreView {
        let info = StoreInfo {
            id: STORE,
            node: NodeId(1),
            identity: 7,
            state: StoreState::Up,
            labels: vec![("zone".to_owned(), "a".to_owned())],
            bootstrapped: true,
        };
        StoreView { info, stats, silent_ms: Some(12) }
    }

    fn cluster(&self) -> ClusterView {
        let stats = StoreStats { capacity_bytes: 1000, available_bytes: 400, ..Default::default() };
        let mut store = Self::store_view(stats);
        store.info.state = *self.store_state.lock().unwrap();
        ClusterView {
            cluster: ClusterId(77),
            name: NAME.to_owned(),
            pd_leader: NodeId(1),
            bootstrapped: true,
            replicas: 3,
            nodes: vec![node()],
            stores: vec![store],
            regions: regions().len() as u64,
            pd_replicas: 3,
        }
    }
}

fn refused(code: Code) -> PdError {
    PdError::Refused { code, detail: "refused by the fake".to_owned() }
}

pub fn route(region: Region) -> RegionRoute {
    let leader = region.peers.first().copied();
    RegionRoute { approximate_bytes: 5, ..troupe_actors::testing::route(region, leader) }
}

fn routes(wanted: impl Fn(&Region) -> bool) -> PdReply {
    PdReply::Routes(regions().into_iter().filter(wanted).map(route).collect())
}
