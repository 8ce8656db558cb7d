//! One Store with one replica. It turns the outputs of its cores into events for the group.
use protobuf::Message as _;
use raft::eraftpb::{ConfChangeV2, Entry, EntryType, HardState, Message};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use troupe_actors::replica::region_peer::core::members::after_entry;
use troupe_actors::replica::region_peer::core::sleep::Slot;
use troupe_actors::replica::region_peer::core::storage::DurableState;
use troupe_actors::replica::region_peer::core::{
    AppliedConfChange, ApplyOutcome, CoreOptions, Delegate, Input, Output, RegionCore,
};
use troupe_actors::replica::router::RegionView;
use troupe_actors::replica::snapshot::NoSnapshot;
use troupe_actors::replica::store::wake::LONGEST_CATCH_UP;
use troupe_actors::replica::support::SharedSupport;
use troupe_actors::replica::support::core::{self as support, Promises, SupportCore};
use troupe_storage::raft_log::memory::MemoryRaftLog;
use troupe_storage::raft_log::{LogBatch, RaftLog, RegionLogWrite};
use troupe_types::pd::RegionReport;
use troupe_types::raft_message::DiskRoom;
use troupe_types::support::{PledgeNote, SupportAnswer, SupportRequest};
use troupe_types::{
    LogIndex, Moment, Peer, PeerId, RAFT_INIT_INDEX, RAFT_INIT_TERM, Region, StoreId, Term, codec,
};

/// Identifies a request for support: the requester's start, and the time of sending.
pub type Call = (u64, Moment);

/// What travels between Stores.
#[derive(Clone, Debug)]
pub enum Load {
    /// A Raft message, or an empty one that only carries the note.
    Raft {
        from: Peer,
        to: PeerId,
        room: DiskRoom,
        note: PledgeNote,
        message: Box<Message>,
    },
    Request(Call, SupportRequest),
    Answer(Call, Option<SupportAnswer>),
}

/// Work that takes a Store some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Job {
    Persist,
    SavePromises,
    Apply,
}

/// What a Store has done that the group must carry on.
#[derive(Debug)]
pub enum Effect {
    Send(StoreId, Load),
    /// Call [`Store::finish`] later.
    Begin(Job),
    /// A confirmed read may go ahead. It must see this index, which was acknowledged before it began.
    Permit(LogIndex),
}

/// The applied state.
#[derive(Clone)]
pub struct Engine {
    pub region: Region,
    applied: (LogIndex, Term),
    /// All applied entries. A new replica gets them too, so that it never has to send a snapshot.
    entries: Vec<Entry>,
}

impl Engine {
    /// Returns a log with the entries that have led to this state.
    fn log(&self) -> Arc<MemoryRaftLog> {
        let (log, (index, term)) = (MemoryRaftLog::new(), self.applied);
        let hard_state =
            HardState { term: term.get(), commit: index.get(), ..HardState::default() };
        let (hard_state, reset_to) = (Some(hard_state), Some((RAFT_INIT_INDEX, RAFT_INIT_TERM)));
        let write =
            RegionLogWrite { entries: self.entries.clone(), hard_state, reset_to, pledge: None };
        log.append(LogBatch { regions: vec![(self.region.id, write)] }).unwrap();
        Arc::new(log)
    }
}

/// Everything that a crash destroys.
struct Process {
    support: SupportCore,
    shared: SharedSupport,
    view: RegionView,
    /// The core, or the slot while it sleeps.
    replica: Result<Box<RegionCore<LogIndex>>, Slot>,
    writes: VecDeque<(u64, RegionLogWrite)>,
    committed: VecDeque<Vec<Entry>>,
    saving: Option<Promises>,
    /// The leader owed entries at its last step. If it sleeps, it is in the wake queue.
    owes_entries: bool,
}

impl Process {
    fn new(support: SupportCore, shared: SharedSupport, core: Box<RegionCore<LogIndex>>) -> Self {
        let (view, replica) = (RegionView::new(shared.clone()), Ok(core));
        let (writes, committed) = Default::default();
        Self {
            support,
            shared,
            view,
            replica,
            writes,
            committed,
            saving: None,
            owes_entries: false,
        }
    }
}

/// A Store and its replica of the Region.
pub struct Store {
    pub me: Peer,
    options: CoreOptions,
    /// The length of support from the next start on; zero for an older build.
    pub support_length: Duration,
    /// How fast the clock runs, in parts per million.
    pub rate: u64,
    pub now: Moment,
    pub starts: u64,
    /// How often the replica has woken.
    pub wakes: u64,
    pub room: DiskRoom,
    /// Whether a leader that has postponed a catch-up has to go on waiting for a place.
    pub is_queue_full: bool,
    /// How many snapshots the replica has asked for, and why it gets none.
    pub snapshots: u64,
    pub snapshot_refusal: NoSnapshot,
    /// The replica's latest report to PD.
    pub report: Option<RegionReport>,
    log: Arc<MemoryRaftLog>,
    promises: Promises,
    pub engine: Engine,
    flushed: Engine,
    process: Option<Process>,
    pub effects: Vec<Effect>,
}

impl Store {
    /// Creates a stopped Store whose replica `me` of `region` has never run.
    #[must_use]
    pub fn new(me: Peer, region: &Region, options: CoreOptions, support_length: Duration) -> Self {
        let engine = Engine {
            region: region.clone(),
            applied: (RAFT_INIT_INDEX, RAFT_INIT_TERM),
            entries: Vec::new(),
        };
        Self {
            me,
            options,
            support_length,
            rate: 1_000_000,
            now: Moment(0).after(Duration::from_secs(3600 * me.store.get())),
            starts: 0,
            wakes: 0,
            room: DiskRoom::PLENTY,
            is_queue_full: false,
            snapshots: 0,
            snapshot_refusal: NoSnapshot::NotNow,
            report: None,
            log: engine.log(),
            promises: Promises::new(),
            flushed: engine.clone(),
            engine,
            process: None,
            effects: Vec::new(),
        }
    }

    /// Starts the Store from its disk, ending any process that it runs.
    pub fn start(&mut self) {
        self.starts += 1;
        self.reconcile_log();
        let promises = self.promises.clone();
        let support = SupportCore::new(self.me.store, self.support_length, promises, self.now);
        let shared = SharedSupport::default();
        shared.store(support.view());
        let mut core = self.recover(&shared);
        if let Some(term) = core.term_led_before_restart() {
            core.resume_lead(term);
        }
        self.process = Some(Process::new(support, shared, core));
        self.step(Input::SupportChanged);
    }

    /// Makes the Store run a build without support from its next start on.
    pub fn use_older_build(&mut self) {
        self.support_length = Duration::ZERO;
    }

    /// Ends the process. Unless `is_flushed`, the engine loses what it has applied since it last was.
    pub fn crash(&mut self, is_flushed: bool) {
        self.process = None;
        match is_flushed {
            true => self.flushed = self.engine.clone(),
            false => self.engine = self.flushed.clone(),
        }
    }

    /// Replaces the replica by `me`, which begins with a snapshot. The Store's support goes on.
    pub fn replace(&mut self, me: Peer, snapshot: Engine) {
        (self.me, self.log) = (me, snapshot.log());
        (self.flushed, self.engine) = (snapshot.clone(), snapshot);
        if let Some(Process { support, shared, saving, .. }) = self.process.take() {
            let core = self.recover(&shared);
            self.process = Some(Process { saving, ..Process::new(support, shared, core) });
            self.step(Input::SupportChanged);
        }
    }

    /// A leader may have applied entries that its log has lost. A real Store then restarts the log at
    /// the applied index, and keeps its vote and pledge.
    fn reconcile_log(&mut self) {
        let (region, (applied, term)) = (self.engine.region.id, self.engine.applied);
        let found = self.log.state(region).unwrap().unwrap();
        if applied <= found.last_index && self.log.term(region, applied).unwrap() == term {
            return;
        }
        self.log = self.engine.log();
        let hard_state = HardState { commit: applied.get(), ..found.hard_state };
        let hard_state = Some(hard_state).filter(|it| it.term >= term.get());
        let write = RegionLogWrite { hard_state, pledge: found.pledge, ..Default::default() };
        self.log.append(LogBatch { regions: vec![(region, write)] }).unwrap();
    }

    fn recover(&self, shared: &SharedSupport) -> Box<RegionCore<LogIndex>> {
        let (region, (applied, applied_term)) = (self.engine.region.clone(), self.engine.applied);
        let found = self.log.state(region.id).unwrap().unwrap();
        let commit = found.hard_state.commit.max(applied.get());
        let state = DurableState {
            region,
            hard_state: HardState { commit, ..found.hard_state },
            pledge: found.pledge,
            truncated: found.truncated,
            last_index: found.last_index,
            applied,
            applied_term,
        };
        let start = (self.now, self.now.0 ^ self.me.id.get());
        let mut core =
            RegionCore::new(self.options, self.me, &state, self.log.clone(), start).unwrap();
        core.set_support_view(&shared.load());
        Box::new(core)
    }

    /// Returns the index that the replica has applied.
    #[must_use]
    pub fn applied(&self) -> LogIndex {
        self.engine.applied.0
    }

    /// Returns what readers see, unless the Store is down.
    #[must_use]
    pub fn view(&self) -> Option<&RegionView> {
        self.process.as_ref().map(|process| &process.view)
    }

    /// Returns what the replica has published, unless the Store is down.
    #[must_use]
    pub fn delegate(&self) -> Option<Arc<Delegate>> {
        self.process.as_ref()?.view.delegate()
    }

    /// Returns whether the replica would serve a read without asking anyone.
    #[must_use]
    pub fn has_lease(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.view.leads(self.now))
    }

    /// Returns whether the Store is up and its replica sleeps.
    #[must_use]
    pub fn is_asleep(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.replica.is_err())
    }

    /// Returns what the Store would report to PD for its sleeping replica.
    #[must_use]
    pub fn report_of_slot(&self) -> Option<RegionReport> {
        let slot = self.process.as_ref()?.replica.as_ref().err()?;
        slot.report(&*self.delegate()?, self.me.store)
    }

    /// Treats the replica as a child whose parent leads on this Store.
    pub fn campaign_at_once(&mut self) {
        if let Some(Process { replica: Ok(core), .. }) = &mut self.process {
            core.campaign_at_once();
        }
    }

    /// Ticks the replica. One that sleeps is woken only if it is in the wake queue.
    pub fn tick(&mut self) {
        if !self.is_asleep() {
            self.step(Input::PeerTick);
        } else if !self.is_queue_full && self.process.as_ref().is_some_and(|it| it.owes_entries) {
            self.step(Input::PlaceGranted { until: self.now.after(LONGEST_CATCH_UP) });
        }
    }

    /// Ticks the Store's support.
    pub fn tick_support(&mut self) {
        if !self.support_length.is_zero() {
            let stores = self.engine.region.peers.iter().map(|peer| peer.store);
            let mut others: Vec<_> = stores.filter(|store| *store != self.me.store).collect();
            others.sort_unstable();
            self.step_support(support::Input::Tick(others));
        }
    }

    /// Handles what has arrived from Store `sender`.
    pub fn receive(&mut self, sender: StoreId, load: Load) {
        match load {
            Load::Raft { to, .. } if to != self.me.id => {}
            Load::Raft { from, room, note, message, .. } => {
                let epoch = self.engine.region.epoch;
                self.step(Input::RaftReceived {
                    from,
                    epoch,
                    is_halted: false,
                    room,
                    note,
                    message,
                });
            }
            Load::Request(call, request) => {
                let (room, waiter) = (self.room, (sender, call));
                self.step_support(support::Input::Asked { request, room, waiter });
            }
            Load::Answer((start, sent), answer) if start == self.starts => {
                self.step_support(support::Input::Answered { store: sender, sent, answer });
            }
            Load::Answer(..) => {}
        }
    }

    /// Completes the oldest `job`, unless its replica has been replaced.
    pub fn finish(&mut self, job: Job) {
        let Some(process) = &mut self.process else { return };
        match job {
            Job::Persist => {
                let Some((number, write)) = process.writes.pop_front() else { return };
                self.log
                    .append(LogBatch { regions: vec![(self.engine.region.id, write)] })
                    .unwrap();
                self.step(Input::EntriesPersisted { number });
            }
            Job::SavePromises => {
                self.promises = process.saving.take().unwrap();
                self.step_support(support::Input::Saved(true));
            }
            Job::Apply => {
                let Some(entries) = process.committed.pop_front() else { return };
                let outcome = self.apply(entries);
                self.step(Input::EntriesApplied(outcome));
            }
        }
    }

    fn apply(&mut self, entries: Vec<Entry>) -> ApplyOutcome {
        let mut conf_changes = Vec::new();
        for entry in entries {
            self.engine.applied = (LogIndex(entry.index), Term(entry.term));
            self.engine.entries.push(entry.clone());
            if entry.get_entry_type() == EntryType::EntryConfChangeV2 {
                let change = ConfChangeV2::parse_from_bytes(&entry.data).unwrap();
                let changes: Vec<_> = codec::decode(&change.context).unwrap_or_default();
                self.engine.region = after_entry(&self.engine.region, &changes);
                conf_changes.push(AppliedConfChange { change, region: self.engine.region.clone() });
            }
        }
        let (applied, applied_term) = self.engine.applied;
        ApplyOutcome { applied, applied_term, conf_changes, range_change: None, halted: false }
    }

    fn step_support(&mut self, input: support::Input<(StoreId, Call)>) {
        let Some(process) = &mut self.process else { return };
        let (mut out, mut has_news) = (Vec::new(), false);
        process.support.step(self.now, input, &mut out);
        process.support.step(self.now, support::Input::Flush, &mut out);
        for output in out {
            self.effects.push(match output {
                support::Output::Ask(to, request) => {
                    Effect::Send(to, Load::Request((self.starts, self.now), request))
                }
                support::Output::Answer((to, call), answer) => {
                    Effect::Send(to, Load::Answer(call, answer))
                }
                support::Output::Save(promises) => {
                    process.saving = Some(promises);
                    Effect::Begin(Job::SavePromises)
                }
                support::Output::Publish { view, affects_replicas } => {
                    process.shared.store(view);
                    has_news |= affects_replicas;
                    continue;
                }
            });
        }
        let is_alarmed = |slot: &Slot| {
            slot.alarm(&process.view.delegate().unwrap(), self.me.store, &process.shared.load())
                .is_some()
        };
        if has_news && process.replica.as_ref().err().is_none_or(is_alarmed) {
            self.step(Input::SupportChanged);
        }
    }

    fn wake(&mut self) {
        let Some(Process { replica: Err(slot), shared, view, .. }) = &self.process else { return };
        let mut core = self.recover(shared);
        core.wake(slot.clone(), Delegate::clone(&view.delegate().unwrap()), view.backing());
        self.process.as_mut().unwrap().replica = Ok(core);
        self.wakes += 1;
    }

    /// Wakes the replica if it sleeps, and hands it `input` as a batch of its own.
    pub fn step(&mut self, input: Input<LogIndex>) {
        let has_slept = self.is_asleep();
        self.wake();
        let Some(process) = &mut self.process else { return };
        let Ok(core) = &mut process.replica else { unreachable!("it has just woken") };
        let (mut out, mut withdrawn) = (Vec::new(), None);
        core.set_support_view(&process.shared.load());
        if has_slept {
            core.step(self.now, Input::SupportChanged, &mut out);
        }
        core.step(self.now, input, &mut out);
        core.step(self.now, Input::Flush, &mut out);
        let raft = |to: Peer, note, message| {
            let (from, room, message) = (self.me, self.room, Box::new(message));
            Effect::Send(to.store, Load::Raft { from, to: to.id, room, note, message })
        };
        for output in out {
            match output {
                Output::Send(all) => {
                    self.effects
                        .extend(all.into_iter().map(|(to, it)| raft(to, core.note_for(&it), it)));
                }
                Output::Note(to, note) => self.effects.push(raft(to, note, Message::default())),
                Output::Persist { number, write } => {
                    process.writes.push_back((number, write));
                    self.effects.push(Effect::Begin(Job::Persist));
                }
                Output::Apply(entries) => {
                    process.committed.push_back(entries.into_iter().map(|it| it.entry).collect());
                    self.effects.push(Effect::Begin(Job::Apply));
                }
                Output::Permit(must_see, _) => self.effects.push(Effect::Permit(must_see)),
                Output::Publish(delegate) => process.view.publish(delegate),
                Output::Lease(until) => process.view.set_lease(until),
                Output::Backed(backing) => process.view.set_backing(backing),
                Output::Withdraw(store) => withdrawn = Some(store),
                Output::Report(report) => self.report = Some(report),
                Output::Compact(through) => {
                    self.log.compact(&[(self.engine.region.id, through)]).unwrap()
                }
                Output::GenerateSnapshot(_) => {
                    self.snapshots += 1;
                    let refused = Input::SnapshotGenerated(Err(self.snapshot_refusal));
                    core.step(self.now, refused, &mut Vec::new());
                }
                _ => {}
            }
        }
        process.owes_entries = core.owes_entries();
        if let Some(slot) = core.slot() {
            process.replica = Err(slot);
        }
        if let Some(store) = withdrawn {
            self.step_support(support::Input::Withdraw(store));
        }
    }
}
