//! The PD leader's state and request dispatch.
use super::bootstrap::BootstrapPlan;
use super::geo::{Distances, HomeRanges, Lanes, Strays, home_rules};
use super::groups::{Groups, Pressures};
use super::heartbeats::Orphans;
use super::heat::Heat;
use super::ids::{Ids, MAX_IDS};
use super::operators::{History, Operators};
use super::patrol::Patrol;
use super::routes::Routes;
use super::rows::{ClusterRow, State};
use super::rules::Rules;
use super::rules::layout::Layout;
use super::rules::restrictions::Denials;
use super::schedule::Controller;
use super::standby::{CopyProgress, Standby};
use super::stores::StoreReports;
use super::troubles::Troubles;
use super::tso::Tso;
use super::writer::Writer;
use super::{EffectId, Output, PdOptions, RequestId, Turn};
use std::collections::{BTreeMap, BTreeSet};
use troupe_actors::node::Directory;
use troupe_types::ids::SYSTEM_REGION;
use troupe_types::pd::{
    ClusterView, NodeInfo, PdError, PdReply, PdRequest, PdResult, RegionRoute, StoreState,
};
use troupe_types::txn::gc::GcRound;
use troupe_types::{Code, KeyRange, Moment, NodeId, PeerRole, RegionId, StoreId};

/// Maximum number of Regions or pins per reply.
pub(super) const MAX_PAGE: usize = 1000;

/// The leader's state. `state` is durable or being written; the rest is rebuilt from reports.
#[derive(Debug)]
pub struct Serving {
    pub(super) node: NodeId,
    pub(super) options: PdOptions,
    pub(super) state: State,
    pub(super) writer: Writer,
    pub(super) ids: Ids,
    pub(super) tso: Tso,
    pub(super) store_reports: StoreReports,
    /// Stores that have been sent their initial Regions.
    pub(super) sent_initial_regions: BTreeSet<StoreId>,
    pub(super) orphans: Orphans,
    pub(super) routes: Routes,
    pub(super) rules: Rules,
    pub(super) home_ranges: HomeRanges,
    pub(super) strays: Strays,
    pub(super) distances: Distances,
    pub(super) lanes: Lanes,
    pub(super) denials: Denials,
    pub(super) layout: Layout,
    pub(super) troubles: Troubles,
    pub(super) operators: Operators,
    pub(super) history: History,
    pub(super) heat: Heat,
    pub(super) groups: Groups,
    pub(super) pressures: Pressures,
    pub(super) controller: Controller,
    pub(super) patrol: Patrol,
    pub(super) copying: CopyProgress,
    /// When this leader took over.
    pub(super) began: Moment,
    /// The latest round reported by this node's garbage collector.
    gc_round: Option<GcRound>,
    /// Version of the directory as last written.
    pub(super) directory_version: u64,
}

/// Rejects a request with `code`.
pub(super) fn refuse<T>(code: Code, detail: impl Into<String>) -> Result<T, PdError> {
    Err(PdError::Refused { code, detail: detail.into() })
}

/// Checks the number of items that a request asks for.
pub(super) fn check_limit(limit: u32, max: usize) -> Result<usize, PdError> {
    if (1..=max).contains(&(limit as usize)) {
        return Ok(limit as usize);
    }
    refuse(Code::BadParameter, format!("limit must be between 1 and {max}"))
}

impl Serving {
    /// Builds the leader's state from the loaded rows.
    #[must_use]
    pub fn new(
        node: &NodeInfo,
        options: PdOptions,
        state: State,
        writer: Writer,
        tso: Tso,
    ) -> Self {
        Self {
            node: node.id,
            layout: Layout::new(&state.stores, &options.schedule.location_labels),
            options,
            ids: Ids::new(state.ids),
            tso,
            store_reports: StoreReports::default(),
            routes: Routes::seeded(state.initial.values()),
            operators: Operators::default(),
            sent_initial_regions: BTreeSet::new(),
            orphans: Orphans::new(),
            rules: Rules::new(
                state.cluster.as_ref(),
                state.placement.values().chain(&home_rules(&state)),
            ),
            home_ranges: HomeRanges::new(&state),
            strays: Strays::new(),
            distances: Distances::default(),
            lanes: Lanes::new(),
            denials: Denials::default(),
            troubles: Troubles::default(),
            history: History::default(),
            heat: Heat::default(),
            groups: Groups::default(),
            pressures: Pressures::default(),
            controller: Controller::default(),
            patrol: Patrol::default(),
            copying: CopyProgress::default(),
            began: Moment(0),
            gc_round: None,
            directory_version: 0,
            state,
            writer,
        }
    }

    /// Starts serving.
    pub fn start(&mut self, plan: Option<&BootstrapPlan>, turn: &mut Turn<'_>) {
        self.began = turn.now;
        self.load_history(turn);
        self.resolve_restrictions(turn.unix);
        if self.state.cluster.is_none() {
            match plan {
                Some(plan) => self.write_initial_rows(plan),
                None => turn.note("the system Region is empty and this node has no bootstrap plan"),
            }
        } else if let Some(plan) = plan {
            self.adopt_if_cloned(plan);
        }
        self.update_directory(turn);
        self.gather_routes(turn);
    }

    /// Applies changed settings.
    pub fn configure(&mut self, options: PdOptions) {
        self.options = options;
        self.locate_stores();
    }

    pub(super) fn update_directory(&mut self, turn: &mut Turn<'_>) {
        let list = self.directory();
        self.directory_version = Directory::from_list(&list).version;
        turn.out.push(Output::UpdateDirectory(list));
    }

    /// Returns whether `id` is the in-flight write.
    #[must_use]
    pub fn awaits(&self, id: EffectId) -> bool {
        self.writer.awaits(id)
    }

    /// Completes the in-flight write, which is now durable.
    pub fn on_durable(&mut self, turn: &mut Turn<'_>) {
        let durable = self.writer.done(turn);
        if let Some(bound_ms) = durable.tso_ms {
            self.tso.persisted(bound_ms);
        }
        if durable.has_members {
            self.update_directory(turn);
        }
    }

    /// Schedules a retry of the in-flight write, which had no effect.
    pub fn on_try_again(&mut self) {
        self.writer.try_again();
    }

    /// Runs periodic work: the timestamp bound, operator timeouts, the patrol and bootstrap.
    pub fn on_tick(&mut self, turn: &mut Turn<'_>) {
        self.save_history();
        self.tso.tick(&mut self.writer, turn);
        self.operators.tick(turn.now);
        self.expire_restrictions(turn.unix);
        self.patrol(turn);
        self.copy_routes(turn);
        self.request_reports(turn);
        self.regroup(turn);
        self.on_schedule_tick(turn.now);
        self.heat.on_tick(&self.routes, self.options.tick, turn);
        self.bootstrap_regions(turn);
    }

    /// Runs after each input. Starts a round if one is due, serves queued timestamp requests and sends
    /// staged rows in one write.
    pub fn finish(&mut self, turn: &mut Turn<'_>) {
        self.settle_operators(turn);
        if turn.lease.is_some() {
            self.start_round(turn);
        }
        self.tso.serve(&mut self.writer, turn);
        self.writer.pump(turn);
    }

    /// Handles a request. The reply waits until any pending rows are durable.
    pub(super) fn on_request(
        &mut self,
        id: RequestId,
        request: PdRequest,
        standby: &Standby,
        turn: &mut Turn<'_>,
    ) {
        let result = match request {
            _ if turn.lease.is_none() => {
                let why = "the system Region has no majority, or is changing its leader".to_owned();
                return turn.reply(id, Err(PdError::Unavailable { why }));
            }
            _ if self.writer.is_full()
                && (request.is_change() || matches!(request, PdRequest::Join { .. })) =>
            {
                let why = "too many changes are waiting to be written".to_owned();
                return turn.reply(id, Err(PdError::Unavailable { why }));
            }
            PdRequest::Timestamps { count } => return self.tso.request(id, count, turn),
            PdRequest::Join { node, identities } => self.on_join(node, &identities),
            PdRequest::Register { node, stores } => self.on_register(node, stores, turn),
            PdRequest::AllocateIds { count } => self.on_allocate_ids(count),
            PdRequest::StoreHeartbeat { store, stats, bootstrapped, orphans, directory } => {
                self.on_store_heartbeat((store, stats, bootstrapped), &orphans, directory, turn)
            }
            PdRequest::AuditReplicas { replicas } => {
                Ok(PdReply::StoreHeartbeat(self.find_removed(replicas.iter(), |_, _| true)))
            }
            PdRequest::RegionHeartbeat { reports } => self.on_region_heartbeat(reports, turn),
            PdRequest::RegionByKey { key } => {
                Ok(PdReply::Routes(self.routes.by_key(&key).cloned().into_iter().collect()))
            }
            PdRequest::RegionById { region } => self
                .route_of(region)
                .map(|route| PdReply::Routes(route.cloned().into_iter().collect())),
            PdRequest::Regions { range, limit } => check_limit(limit, MAX_PAGE)
                .map(|limit| PdReply::Routes(self.look_up(&range, limit, standby))),
            // A late message from an earlier leader.
            PdRequest::CopyRoutes { .. } => Ok(PdReply::Done),
            PdRequest::Clock => refuse(Code::BadParameter, "this node does not compare clocks"),
            PdRequest::Cluster => self.on_cluster(turn.now),
            PdRequest::AddOperator { region, request } => {
                self.on_add_operator(region, request, turn)
            }
            PdRequest::Operators => self.operator_views(None, turn).map(PdReply::Operators),
            PdRequest::Operator { id } => {
                self.operator_views(Some(id), turn).map(PdReply::Operators)
            }
            PdRequest::Schedule(request) => {
                self.on_schedule_request(*request, turn).map(PdReply::Schedule)
            }
            PdRequest::Access(request) => {
                self.on_access_request(*request, turn).map(PdReply::Access)
            }
            PdRequest::Catalog => Ok(self.catalog_reply()),
            PdRequest::ChangeCatalog(change) => self.on_change_catalog(*change, turn),
            PdRequest::Geo(request) => {
                self.on_geo_request(*request, turn).map(|reply| PdReply::Geo(reply.into()))
            }
            PdRequest::Drops(request) => {
                Ok(PdReply::Drops(self.on_drop_request(*request, turn.unix)))
            }
            PdRequest::DrainStore { store } => self.on_drain_store(store),
            PdRequest::UndrainStore { store } => self.on_undrain_store(store),
            PdRequest::RemoveStore { store } => self.on_remove_store(store, turn.now),
            PdRequest::GcState => self.on_gc_state(turn),
            PdRequest::AdvanceTxnSafePoint { target } => {
                self.on_advance_txn_safe_point(target, turn)
            }
            PdRequest::AdvanceGcSafePoint { target } => self.on_advance_gc_safe_point(target, turn),
            PdRequest::SetGcBarrier(barrier) => self.on_set_gc_barrier(barrier, turn),
            PdRequest::RemoveGcBarrier { service } => self.on_remove_gc_barrier(&service, turn),
            PdRequest::GcRound => Ok(PdReply::GcRound(self.gc_round.clone())),
            PdRequest::ReportGcRound(round) => {
                self.gc_round = Some(round);
                Ok(PdReply::Done)
            }
            PdRequest::RangeHistory { region, limit } => self.on_range_history(region, limit),
            PdRequest::Pins { range, limit } => self.on_pins(&range, limit),
            PdRequest::Unpin { key } => {
                self.unpin(&key);
                Ok(PdReply::Done)
            }
            PdRequest::KeepTogetherRules => Ok(self.keep_together_rules()),
            PdRequest::SetKeepTogether(rule) => self.on_set_rule(rule),
            PdRequest::RemoveKeepTogether { prefix } => Ok(self.on_remove_rule(&prefix)),
        };
        self.writer.answer(id, result, turn);
    }

    /// Returns the cluster row.
    ///
    /// # Errors
    /// [`PdError::Unavailable`] before it is written.
    pub(super) fn cluster(&self) -> Result<&ClusterRow, PdError> {
        let why = || "the cluster is not initialised".to_owned();
        self.state.cluster.as_ref().ok_or_else(|| PdError::Unavailable { why: why() })
    }

    fn on_allocate_ids(&mut self, count: u32) -> PdResult {
        self.cluster()?;
        if !(1..=MAX_IDS).contains(&count) {
            return refuse(Code::BadParameter, format!("count must be between 1 and {MAX_IDS}"));
        }
        Ok(PdReply::Ids { first: self.take_ids(count), count })
    }

    /// Allocates `count` ids and returns the first. Replies wait until any new bound is durable.
    pub(super) fn take_ids(&mut self, count: u32) -> u64 {
        let (first, row) = self.ids.take(count);
        if let Some(row) = row {
            self.writer.stage(row);
        }
        first
    }

    /// Returns the route of `region`, or `None` if it does not exist. Fails if it is unknown, but may
    /// merely not have reported to this leader yet.
    pub(super) fn route_of(&self, region: RegionId) -> Result<Option<&RegionRoute>, PdError> {
        let route = self.routes.get(region);
        if route.is_none() && self.cluster()?.bootstrapped && !self.routes.cover_all_keys() {
            let detail =
                format!("PD does not know Region {region}, but not all Regions have reported");
            return refuse(Code::RegionUnavailable, detail);
        }
        Ok(route)
    }

    fn on_cluster(&self, now: Moment) -> PdResult {
        let cluster = self.cluster()?;
        let stores = self.state.stores.values();
        let stores = stores.filter(|store| store.state != StoreState::Removed);
        let mut nodes: Vec<NodeInfo> = self.directory().into_iter().map(|(node, _)| node).collect();
        nodes.sort_by_key(|node| node.id);
        let pd_voters = self.rules.at(&KeyRange::system().start).count(PeerRole::Voter);
        Ok(PdReply::Cluster(Box::new(ClusterView {
            cluster: cluster.cluster,
            name: cluster.name.clone(),
            pd_leader: self.node,
            bootstrapped: cluster.bootstrapped,
            replicas: cluster.replicas,
            nodes,
            stores: stores.map(|store| self.view_of(store, now)).collect(),
            regions: self.routes.len() as u64,
            // Three voters survive a failure. A dead node could keep the cluster from ever having more.
            pd_replicas: cluster.pd_replicas.min(u32::try_from(pd_voters).unwrap_or(3)).min(3),
        })))
    }

    /// Returns each node that has Stores, with its Stores. Nodes that host PD come first, because
    /// clients look for the PD leader in this order and each dead node delays the search.
    #[must_use]
    pub fn directory(&self) -> Vec<(NodeInfo, Vec<StoreId>)> {
        let mut stores: BTreeMap<NodeId, Vec<StoreId>> = BTreeMap::new();
        for store in self.state.stores.values().filter(|s| s.state != StoreState::Removed) {
            stores.entry(store.node).or_default().push(store.id);
        }
        let nodes = self.state.nodes.values();
        let nodes = nodes.filter_map(|node| Some((node.clone(), stores.remove(&node.id)?)));
        let system = self.routes.get(SYSTEM_REGION).map(|route| &route.region);
        let has_pd = |store: &StoreId| system.is_some_and(|it| it.peer_on(*store).is_some());
        let (mut list, others): (Vec<_>, Vec<_>) =
            nodes.partition(|(_, stores)| stores.iter().any(has_pd));
        list.extend(others);
        list
    }

    /// Returns the next unused effect id, for the next term to continue from.
    #[must_use]
    pub fn next_effect(&self) -> EffectId {
        self.writer.next_id()
    }

    /// Ends the leadership term and fails every waiting request. Returns the routes.
    pub fn abandon(self, refusal: &PdError, is_unknown: bool, turn: &mut Turn<'_>) -> Routes {
        self.tso.abandon(refusal, turn);
        self.writer.abandon(refusal, is_unknown, turn);
        self.routes
    }
}
