//! Scripted Regions and a scripted PD for testing the service.
use super::layout::{Churn, Layout};
use super::*;
use crate::testing::{MemoryStore, route};
use crate::txn_session::Sessions;
use troupe_transport::node::SessionService;
use troupe_transport::testing::FakeTransport;
use troupe_types::UnixMillis;
use troupe_types::txn::{LockInfo, TxnValue};

/// Regions, their data, and the scripted replies that they give before serving requests normally.
pub(super) struct World {
    pub(super) regions: Layout,
    pub(super) churn: Churn,
    /// The descriptors that the local Store reports.
    pub(super) local: Vec<Region>,
    pub(super) ailing: Vec<StoreId>,
    /// A lock that only followers still hold.
    pub(super) left_on_followers: Option<LockInfo>,
    /// Outdated routes that PD returns first, one set per request.
    pub(super) pd_lags: VecDeque<Layout>,
    pub(super) store: MemoryStore,
    /// Total size of the values returned by point reads.
    pub(super) bytes_read: usize,
    pub(super) script: VecDeque<Result<(), Scripted>>,
    /// The Store and kind of every request received.
    pub(super) log: Vec<(u64, &'static str)>,
    pub(super) pd_calls: usize,
    /// Incremented by each read-index request.
    pub(super) applied_by_leader: u64,
    pub(super) applied_by_replica: u64,
    /// Serves interactive transactions on another node.
    pub(super) owner: Option<Arc<Sessions>>,
}

#[derive(Clone)]
pub(super) enum Scripted {
    Region(RegionError),
    Transport(TransportError),
    /// The write takes effect, but its reply is lost.
    DoneButLost,
}

/// Implements all dependencies of the service. Store 1 is local; Stores 2 and 3 are remote.
#[derive(Clone)]
pub(super) struct Fake(pub(super) Arc<Mutex<World>>);

impl Fake {
    pub(super) fn new(regions: Layout) -> Self {
        Self(Arc::new(Mutex::new(World {
            regions,
            churn: Churn::default(),
            local: Vec::new(),
            ailing: Vec::new(),
            left_on_followers: None,
            pd_lags: VecDeque::new(),
            store: MemoryStore::default(),
            bytes_read: 0,
            script: VecDeque::new(),
            log: Vec::new(),
            pd_calls: 0,
            applied_by_leader: 8,
            applied_by_replica: 9,
            owner: None,
        })))
    }

    pub(super) fn one_region() -> Self {
        Self::new(vec![(region(2, "", "", 1), Some(peer(2)))])
    }

    pub(super) fn script(self, steps: impl IntoIterator<Item = Result<(), Scripted>>) -> Self {
        self.0.lock().unwrap().script.extend(steps);
        self
    }

    pub(super) fn log(&self) -> Vec<(u64, &'static str)> {
        self.0.lock().unwrap().log.clone()
    }

    pub(super) fn service(&self) -> KvService {
        KvService::new(self.parts())
    }

    pub(super) fn parts(&self) -> ServiceParts {
        let fake = self.clone();
        let remote = move |request, deadline| fake.serve_remotely(request, deadline);
        ServiceParts {
            env: real_env(CellOptions::default(), 100),
            local: Arc::new(self.clone()),
            transport: Arc::new(FakeTransport::to_regions(remote)),
            pd: Arc::new(self.clone()),
            directory: SharedDirectory::default(),
            read_bytes: 16 << 20,
            row_limits: crate::kv_service::RowLimits::NONE,
            in_flight_bytes: 256 << 20,
        }
    }

    fn serve_remotely(
        &self,
        request: RegionRequest,
        deadline: Moment,
    ) -> BoxFuture<'static, Result<RegionResult, TransportError>> {
        let owner = self.0.lock().unwrap().owner.clone();
        if let (Some(owner), RegionBody::Session(session)) = (owner, &request.body) {
            let served = owner.serve((**session).clone(), deadline);
            return served.map(|end| Ok(end.map(|it| RegionReply::Session(Box::new(it))))).boxed();
        }
        std::future::ready(self.handle(&request)).boxed()
    }

    pub(super) fn handle(&self, request: &RegionRequest) -> Result<RegionResult, TransportError> {
        let mut world = self.0.lock().unwrap();
        world.log.push((request.store.get(), kind(&request.body)));
        match world.script.pop_front() {
            Some(Err(Scripted::Region(error))) => return Ok(Err(error)),
            Some(Err(Scripted::Transport(error))) => return Err(error),
            Some(Err(Scripted::DoneButLost)) => {
                let _ = world.serve(request);
                return Err(TransportError::Broken { why: "scripted".to_owned() });
            }
            Some(Ok(())) | None => {}
        }
        Ok(world.serve(request))
    }
}

pub(super) fn kind(body: &RegionBody) -> &'static str {
    match body {
        RegionBody::Read { .. } => "read",
        RegionBody::Write(_) => "write",
        RegionBody::Admin(_) => "admin",
        RegionBody::Status => "status",
        RegionBody::ReadIndex => "read_index",
        RegionBody::ReadAt { .. } => "read_at",
        RegionBody::Release { .. } => "release",
        RegionBody::Check(_) => "check",
        RegionBody::Txn(command) => command.name(),
        RegionBody::SnapshotReadIndex { .. } => "snapshot_read_index",
        RegionBody::History(_) => "history",
        RegionBody::PollChanges(_) => "poll_changes",
        RegionBody::HintedTxn(command, _) => command.name(),
        RegionBody::WaitTag { .. } => "wait_tag",
        RegionBody::Detect(_) => "detect",
        RegionBody::Session(_) => "session",
        RegionBody::LastLocks { .. } => "last_locks",
        RegionBody::LockWaits => "lock_waits",
        RegionBody::ReportAll => "report_all",
        RegionBody::MiddleKey => "middle_key",
        RegionBody::StoreLocks { .. } => "store_locks",
        RegionBody::OldLocks { .. } => "old_locks",
        RegionBody::Census { .. } => "census",
        RegionBody::Bulk(_) => "bulk",
        RegionBody::Resolved(_) => "resolved",
    }
}

impl World {
    pub(super) fn serve(&mut self, request: &RegionRequest) -> RegionResult {
        let id = request.target.region;
        self.churn.step(&mut self.regions);
        let (region, leader) = layout::find(&self.regions, request.target, request.store)?;
        let anywhere = matches!(
            request.body,
            RegionBody::ReadAt { .. }
                | RegionBody::Read { consistency: Consistency::Stale { .. }, .. }
        );
        if anywhere && region.peers.iter().all(|peer| peer.store != request.store) {
            return Err(RegionError::RegionNotFound { region: id, store: request.store });
        }
        if !anywhere && leader.is_none_or(|leader| leader.store != request.store) {
            return Err(RegionError::NotLeader { region: id, leader });
        }
        if let Some(lock) = self.left_on_followers.clone().filter(|_| anywhere) {
            return Ok(RegionReply::Read(ReadReply::TxnValues(vec![TxnValue::Locked(Box::new(
                lock,
            ))])));
        }
        match &request.body {
            RegionBody::Read { command, .. } => {
                assert!(command.is_inside(&region.range), "misrouted command");
                Ok(RegionReply::Read(self.read(command)))
            }
            RegionBody::ReadAt { command, .. } => {
                assert!(command.is_inside(&region.range), "misrouted command");
                let applied = LogIndex(self.applied_by_replica);
                Ok(RegionReply::ReadAt { reply: self.read(command), applied })
            }
            RegionBody::Write(command) => {
                assert!(command.is_inside(&region.range), "misrouted command");
                Ok(RegionReply::Write(self.store.write(command)))
            }
            RegionBody::ReadIndex => {
                self.applied_by_leader += 1;
                Ok(RegionReply::ReadIndex(LogIndex(self.applied_by_leader)))
            }
            RegionBody::Release { .. } => Ok(RegionReply::Released),
            RegionBody::Admin(_)
            | RegionBody::Check(_)
            | RegionBody::Status
            | RegionBody::Txn(_)
            | RegionBody::SnapshotReadIndex { .. }
            | RegionBody::LastLocks { .. }
            | RegionBody::Detect(_)
            | RegionBody::Session(_)
            | RegionBody::MiddleKey
            | RegionBody::ReportAll
            | RegionBody::Resolved(_)
            | RegionBody::History(_)
            | RegionBody::PollChanges(_)
            | RegionBody::HintedTxn(..)
            | RegionBody::WaitTag { .. }
            | RegionBody::StoreLocks { .. }
            | RegionBody::Bulk(_)
            | RegionBody::OldLocks { .. }
            | RegionBody::Census { .. }
            | RegionBody::LockWaits => {
                Err(RegionError::Malformed { what: "not part of this test".to_owned() })
            }
        }
    }

    fn read(&mut self, command: &ReadCommand) -> ReadReply {
        let reply = self.store.read(command, UnixMillis(0));
        if let ReadReply::Values(found) = &reply {
            self.bytes_read += found.iter().flatten().map(|row| row.value.len()).sum::<usize>();
        }
        reply
    }
}

impl RegionService for Fake {
    fn has_store(&self, store: StoreId) -> bool {
        store == StoreId(1)
    }

    fn is_ailing(&self, store: StoreId) -> bool {
        self.0.lock().unwrap().ailing.contains(&store)
    }

    fn region_of(&self, key: &Key) -> Option<(StoreId, Arc<Region>)> {
        let found = self.0.lock().unwrap().local.iter().find(|it| it.range.contains(key)).cloned();
        found.map(|region| (StoreId(1), Arc::new(region)))
    }

    fn serve(&self, request: RegionRequest, _: Moment) -> BoxFuture<'static, RegionResult> {
        let answer = self.handle(&request);
        let lost = |_| RegionError::OutcomeUnknown { why: UnknownReason::ActorCrashed };
        std::future::ready(answer.unwrap_or_else(|error| Err(lost(error)))).boxed()
    }
}

impl PdCaller for Fake {
    fn call(&self, request: PdRequest, _: Moment) -> BoxFuture<'static, PdResult> {
        let mut world = self.0.lock().unwrap();
        world.pd_calls += 1;
        let PdRequest::Regions { range, limit } = request else {
            return std::future::ready(Err(PdError::NotLeader { leader: None })).boxed();
        };
        let known = world.pd_lags.pop_front().unwrap_or_else(|| world.regions.clone());
        let inside = known.iter().filter(|(r, _)| r.range.intersect(&range).is_some());
        let found = inside.take(limit as usize).cloned();
        let routes = found.map(|(region, leader)| route(region, leader)).collect();
        std::future::ready(Ok(PdReply::Routes(routes))).boxed()
    }
}
