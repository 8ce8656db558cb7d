//! One replica of a test cluster, with its disks and everything that its core has asked for.
use super::cluster::{Packet, options};
use crate::ranges::change;
use crate::region_peer::core::members::after_entry;
use crate::region_peer::core::storage::DurableState;
use crate::region_peer::core::{
    AppliedConfChange, ApplyOutcome, CommittedEntry, CoreOptions, Delegate, Output, RegionCore,
};
use crate::snapshot::Receivers;
use protobuf::Message as _;
use raft::eraftpb::{ConfChangeV2, EntryType, HardState};
use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use troupe_storage::raft_log::memory::MemoryRaftLog;
use troupe_storage::raft_log::{LogBatch, RaftLog, RegionLogWrite};
use troupe_types::command::EntryPayload;
use troupe_types::donor::DonorOrder;
use troupe_types::pd::RegionReport;
use troupe_types::raft_message::{DiskRoom, Room, SnapshotManifest};
use troupe_types::request::{PeerChange, PeerStatus, RegionReply, RegionResult};
use troupe_types::{
    LogIndex, Moment, Peer, RAFT_INIT_INDEX, RAFT_INIT_TERM, Region, StoreId, Term, WriteCommand,
    WriteReply, codec,
};

/// A work item for the apply thread.
pub(super) enum Work {
    Entries(Vec<CommittedEntry<u64>>),
    Install(SnapshotManifest),
}

type Measure = Box<dyn Fn(&Node) -> Room>;

/// One replica and its disks.
pub(super) struct Node {
    pub me: Peer,
    pub core: RegionCore<u64>,
    pub log: Arc<MemoryRaftLog>,
    /// The descriptor, index and term stored in the engine.
    pub region: Region,
    pub applied: (LogIndex, Term),
    /// Work queued for the log thread and the apply thread.
    pub persists: VecDeque<(u64, RegionLogWrite)>,
    pub applies: VecDeque<Work>,
    /// The free disk space that the replica reports.
    pub room: Room,
    /// Size in bytes of the largest snapshot that fits on its disk.
    pub snapshot_room: u64,
    /// If set, computes the free space from the stored data instead.
    pub measure: Option<Measure>,
    pub hold_disk: bool,
    pub hold_apply: bool,
    pub hold_snapshots: bool,
    /// The engine cannot apply the next entry.
    pub is_halted: bool,
    /// A snapshot has been requested but not started.
    pub wants_snapshot: bool,
    /// The receivers and size limit of the last snapshot request.
    pub snapshot_for: Receivers,
    /// Size of the snapshots that it generates.
    pub snapshot_bytes: u64,
    /// The snapshot being generated.
    pub making: Option<SnapshotManifest>,
    /// The round trips to far Stores.
    pub far: BTreeMap<StoreId, Duration>,
    /// Calls to donors that the test has yet to carry out.
    pub orders: Vec<(Peer, DonorOrder)>,
    /// Applied commands, in order.
    pub commands: Vec<WriteCommand>,
    pub replies: BTreeMap<u64, RegionResult>,
    pub permits: BTreeMap<u64, LogIndex>,
    pub status: Option<PeerStatus>,
    pub delegate: Option<Delegate>,
    pub lease: Moment,
    /// The reason for each invalid message that it dropped.
    pub refused: Vec<&'static str>,
    pub reports: Vec<RegionReport>,
    pub tombstones: Vec<Peer>,
    pub discarded: Vec<PathBuf>,
    pub compacted: Option<LogIndex>,
    pub is_destroyed: bool,
    /// Kinds of outputs since the test last cleared them.
    pub kinds: Vec<&'static str>,
}

impl Node {
    pub(super) fn new(me: Peer, region: Region, now: Moment) -> Self {
        let log = Arc::new(MemoryRaftLog::new());
        let is_member = !region.peers.is_empty();
        let (index, term) =
            if is_member { (RAFT_INIT_INDEX, RAFT_INIT_TERM) } else { (LogIndex(0), Term(0)) };
        if is_member {
            let hard_state =
                HardState { term: term.get(), commit: index.get(), ..HardState::default() };
            let write = RegionLogWrite {
                hard_state: Some(hard_state),
                reset_to: Some((index, term)),
                ..RegionLogWrite::default()
            };
            log.append(LogBatch { regions: vec![(region.id, write)] }).unwrap();
        }
        let core = build(me, &region, (index, term), &log, (options(), now));
        Self {
            me,
            core,
            log,
            region,
            applied: (index, term),
            persists: VecDeque::new(),
            applies: VecDeque::new(),
            room: Room::Enough,
            snapshot_room: u64::MAX,
            measure: None,
            hold_disk: false,
            hold_apply: false,
            hold_snapshots: false,
            is_halted: false,
            wants_snapshot: false,
            snapshot_for: Receivers::default(),
            snapshot_bytes: 1,
            making: None,
            far: BTreeMap::new(),
            orders: Vec::new(),
            commands: Vec::new(),
            replies: BTreeMap::new(),
            permits: BTreeMap::new(),
            status: None,
            delegate: None,
            lease: Moment(0),
            refused: Vec::new(),
            reports: Vec::new(),
            tombstones: Vec::new(),
            discarded: Vec::new(),
            compacted: None,
            is_destroyed: false,
            kinds: Vec::new(),
        }
    }

    pub(super) fn leads(&self) -> bool {
        self.delegate.as_ref().is_some_and(|d| d.leader.map(|peer| peer.id) == Some(self.me.id))
    }

    /// Applies `entries` as Apply would.
    pub(super) fn apply(&mut self, entries: Vec<CommittedEntry<u64>>) -> ApplyOutcome {
        let (mut conf_changes, mut range_change) = (Vec::new(), None);
        let entries = if self.is_halted { Vec::new() } else { entries };
        for CommittedEntry { entry, waiters } in entries {
            assert_eq!(entry.index, self.applied.0.get() + 1, "applied without a gap");
            self.applied = (LogIndex(entry.index), Term(entry.term));
            if entry.get_entry_type() == EntryType::EntryNormal {
                match (!entry.data.is_empty()).then(|| codec::decode(&entry.data).unwrap()) {
                    Some(EntryPayload::Writes { commands, .. }) => {
                        assert!(waiters.is_empty() || waiters.len() == commands.len());
                        self.commands.extend(commands);
                    }
                    Some(EntryPayload::Range { change, .. }) => {
                        self.region = change::apply(&self.region, &change, self.applied.0).0;
                        range_change = Some(self.region.clone());
                    }
                    _ => {}
                }
                let done = || Ok(RegionReply::Write(WriteReply::Done));
                self.replies.extend(waiters.into_iter().map(|waiter| (waiter, done())));
                continue;
            }
            let mut change = ConfChangeV2::default();
            change.merge_from_bytes(&entry.data).unwrap();
            let changes: Vec<PeerChange> = match change.context.is_empty() {
                true => Vec::new(),
                false => codec::decode(&change.context).unwrap(),
            };
            self.region = after_entry(&self.region, &changes);
            conf_changes.push(AppliedConfChange { change, region: self.region.clone() });
        }
        let (applied, applied_term) = self.applied;
        ApplyOutcome { applied, applied_term, conf_changes, range_change, halted: self.is_halted }
    }

    pub(super) fn perform(&mut self, output: Output<u64>, wire: &mut VecDeque<Packet>) {
        let (from, epoch) = (self.me, self.region.epoch);
        let writes = self.measure.as_ref().map_or(self.room, |measure| measure(self));
        let room = DiskRoom { writes, snapshot: self.snapshot_room };
        let is_halted = self.delegate.as_ref().is_some_and(|delegate| delegate.halted);
        self.kinds.push(kind(&output));
        match output {
            Output::Persist { number, write } => self.persists.push_back((number, write)),
            Output::Send(messages) => wire.extend(messages.into_iter().map(|(to, message)| {
                Packet { from, to, epoch, is_halted, room, message, snapshot: None }
            })),
            Output::Apply(entries) => self.applies.push_back(Work::Entries(entries)),
            Output::InstallSnapshot { manifest, .. } => {
                self.applies.push_back(Work::Install(manifest));
            }
            Output::GenerateSnapshot(to) => {
                self.wants_snapshot = true;
                self.snapshot_for = to;
            }
            Output::SendSnapshot { to, message, manifest, folder } => {
                let snapshot = Some((manifest, folder));
                wire.push_back(Packet { from, to, epoch, is_halted, room, message, snapshot });
            }
            Output::DiscardSnapshot(folder) => self.discarded.push(folder),
            Output::Reply(waiter, result) => {
                let earlier = self.replies.insert(waiter, result);
                assert!(earlier.is_none(), "waiter {waiter} got two replies");
            }
            Output::Permit(waiter, index) => {
                let earlier = self.permits.insert(waiter, index);
                assert!(earlier.is_none(), "reader {waiter} got two permits");
            }
            Output::Describe(_, status) => self.status = Some(*status),
            Output::Publish(delegate) => self.delegate = Some(delegate),
            Output::Lease(until) => self.lease = until,
            Output::Compact(through) => {
                self.log.compact(&[(self.region.id, through)]).unwrap();
                self.compacted = Some(through.0);
            }
            Output::Report(report) => self.reports.push(report),
            Output::Tombstone(to) => self.tombstones.push(to),
            Output::Destroy => self.is_destroyed = true,
            Output::Refuse { why, .. } => self.refused.push(why),
            Output::AskDonor(donor, order) => self.orders.push((donor, order)),
            Output::Role { .. } => {}
            Output::Backed(_) | Output::Note(..) | Output::Withdraw(_) => panic!("no support here"),
        }
    }
}

fn kind(output: &Output<u64>) -> &'static str {
    match output {
        Output::Persist { .. } => "persist",
        Output::Send(_) => "send",
        Output::Apply(_) => "apply",
        Output::InstallSnapshot { .. } => "install",
        Output::GenerateSnapshot { .. } => "generate",
        Output::SendSnapshot { .. } => "send-snapshot",
        Output::DiscardSnapshot(_) => "discard",
        Output::Reply(..) => "reply",
        Output::Permit(..) => "permit",
        Output::Describe(..) => "describe",
        Output::Publish(_) => "publish",
        Output::Lease(_) => "lease",
        Output::Compact(_) => "compact",
        Output::Report(_) => "report",
        Output::Tombstone(_) => "tombstone",
        Output::Destroy => "destroy",
        Output::Refuse { .. } => "refuse",
        Output::Role { .. } => "role",
        Output::AskDonor(..) => "ask-donor",
        Output::Backed(_) | Output::Note(..) | Output::Withdraw(_) => "pledges",
    }
}

pub(super) fn build(
    me: Peer,
    region: &Region,
    (applied, applied_term): (LogIndex, Term),
    log: &Arc<MemoryRaftLog>,
    (options, now): (CoreOptions, Moment),
) -> RegionCore<u64> {
    let found = log.state(region.id).unwrap().unwrap_or_default();
    let mut hard_state = found.hard_state;
    hard_state.commit = hard_state.commit.max(applied.get());
    let state = DurableState {
        region: region.clone(),
        hard_state,
        truncated: found.truncated,
        last_index: found.last_index,
        applied,
        applied_term,
        pledge: None,
    };
    RegionCore::new(options, me, &state, log.clone(), (now, me.id.get())).unwrap()
}
