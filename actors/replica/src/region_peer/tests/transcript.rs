//! Describes what the replicas of a test cluster do, one line per event. `n2` is the replica on
//! Store 2, `7@6` is the entry at index 7 from term 6, and `#1` is the first client request.
use super::cluster::{Node, Packet, START};
use crate::region_peer::core::{CommittedEntry, Delegate, Input, Output};
use protobuf::Message as _;
use raft::eraftpb::{ConfChangeV2, Entry, EntryType, Message, MessageType};
use troupe_storage::raft_log::RegionLogWrite;
use troupe_types::command::{EntryPayload, RawChange};
use troupe_types::pd::RegionReport;
use troupe_types::request::{AdminCommand, PeerChange, RegionReply, RegionResult};
use troupe_types::{
    Moment, Peer, PeerId, PeerRole, Region, RegionError, WriteCommand, WriteReply, codec,
};

/// The lines that a script has not printed yet.
pub(super) struct Transcript {
    pub lines: Vec<String>,
    /// The time of the last event.
    pub now: Moment,
}

impl Transcript {
    pub(super) fn add(&mut self, now: Moment, lines: impl IntoIterator<Item = String>) {
        for line in lines {
            if std::mem::replace(&mut self.now, now) != now {
                self.lines.push(format!("[{}]", time(now)));
            }
            self.lines.push(line);
        }
    }
}

/// Describes an input, unless it is routine or its cause already has a line.
pub(super) fn input(me: Peer, input: &Input<u64>) -> Option<String> {
    let me = name(me);
    let request = |waiter: &u64, what: &str| format!("client → {me}  #{waiter} {what}");
    Some(match input {
        Input::ProposeWrite { command, waiter, .. } => {
            request(waiter, &format!("put {}", write(command)))
        }
        Input::ReadIndexQuery { waiter, .. } => request(waiter, "read"),
        Input::AppliedQuery { index, waiter, .. } => request(waiter, &format!("read at {index}")),
        Input::AdminRequest { command: AdminCommand::TransferLeader { to }, waiter, .. } => {
            request(waiter, &format!("transfer to {}", name(*to)))
        }
        Input::AdminRequest { command: AdminCommand::ChangePeers { changes }, waiter, .. } => {
            request(waiter, &join(changes.iter().map(change), ", "))
        }
        Input::EntriesPersisted { .. } => format!("{me}  synced"),
        Input::SnapshotInstalled { index, term } => format!("{me}  installed {index}@{term}"),
        _ => return None,
    })
}

/// Describes an output of `node` before it is performed. Messages and applied entries are described
/// by [`packet`] and [`applied`] instead.
pub(super) fn output(node: &Node, output: &Output<u64>) -> Option<String> {
    let what = match output {
        Output::Reply(waiter, result) => return Some(reply(node.me, *waiter, result)),
        Output::Permit(waiter, index) => {
            return Some(format!("{} → client  #{waiter} may read at {index}", name(node.me)));
        }
        Output::Report(report) => {
            return Some(format!("{} → PD  {}", name(node.me), self::report(report)));
        }
        Output::Role { role, term } => format!("becomes {role} in term {term}"),
        Output::Persist { write, .. } => format!("writes {}", log_write(write)),
        Output::Publish(delegate) => format!("publishes {}", published(node, delegate)),
        Output::Lease(Moment(0)) => "has no lease".to_owned(),
        Output::Lease(until) => format!("has a lease until {}", time(*until)),
        Output::Compact((index, term)) => format!("truncates its log through {index}@{term}"),
        Output::GenerateSnapshot(_) => "generates a snapshot".to_owned(),
        Output::InstallSnapshot { manifest, .. } => {
            format!("starts installing snapshot {}@{}", manifest.index, manifest.term)
        }
        Output::DiscardSnapshot(_) => "discards a snapshot".to_owned(),
        Output::Tombstone(peer) => format!("sends a tombstone to {}", name(*peer)),
        Output::Destroy => "destroys itself".to_owned(),
        Output::Refuse { why, .. } => format!("drops a message: {why}"),
        Output::Backed(_)
        | Output::Note(..)
        | Output::Withdraw(_)
        | Output::Send(_)
        | Output::SendSnapshot { .. }
        | Output::AskDonor(..)
        | Output::Apply(_)
        | Output::Describe(..) => {
            return None;
        }
    };
    Some(format!("{}  {what}", name(node.me)))
}

pub(super) fn packet(packet: &Packet, is_lost: bool) -> String {
    let fate = if is_lost { "  (lost)" } else { "" };
    format!("{} → {}  {}{fate}", name(packet.from), name(packet.to), message(&packet.message))
}

/// Describes the entries that `node` is about to apply, and Apply's replies to their writers.
pub(super) fn applied(node: &Node, entries: &[CommittedEntry<u64>]) -> Vec<String> {
    let done = Ok(RegionReply::Write(WriteReply::Done));
    let mut lines = Vec::new();
    for CommittedEntry { entry, waiters } in entries {
        lines.push(format!("{}  applies {} {}", name(node.me), position(entry), payload(entry)));
        lines.extend(waiters.iter().map(|waiter| reply(node.me, *waiter, &done)));
    }
    lines
}

fn reply(me: Peer, waiter: u64, result: &RegionResult) -> String {
    let what = match result {
        Ok(RegionReply::Write(_)) => "done".to_owned(),
        Ok(RegionReply::Admin(region)) => format!("done, {}", members(region)),
        Ok(other) => format!("{other:?}"),
        Err(RegionError::NotLeader { leader, .. }) => {
            format!("NotLeader leader={}", or_none(*leader))
        }
        Err(RegionError::NotReady { why, .. }) => format!("NotReady: {why:?}"),
        Err(RegionError::ChangeRefused { why }) => format!("ChangeRefused: {why}"),
        Err(other) => format!("{other:?}"),
    };
    format!("{} → client  #{waiter} {what}", name(me))
}

fn message(message: &Message) -> String {
    let Message { term, index, log_term, commit, reject, .. } = message;
    let kind = message.get_msg_type();
    // A read round's context is its term and number, eight bytes each. Numbers start at the time.
    let round = message.context.get(8..).and_then(|number| number.try_into().ok());
    let round = round
        .map_or(String::new(), |it| format!(" round={}", u64::from_be_bytes(it) - START.0 + 1));
    let details = match kind {
        MessageType::MsgRequestPreVote | MessageType::MsgRequestVote => {
            let reason = if message.context.is_empty() { "" } else { " transfer" };
            format!(" last={index}@{log_term}{reason}")
        }
        MessageType::MsgRequestPreVoteResponse | MessageType::MsgRequestVoteResponse => {
            if *reject { " rejected" } else { " granted" }.to_owned()
        }
        MessageType::MsgAppend => {
            let entries = join(message.entries.iter().map(position), " ");
            format!(" prev={index}@{log_term} commit={commit} [{entries}]")
        }
        MessageType::MsgAppendResponse if *reject => {
            format!(" rejected={index} hint={}", message.reject_hint)
        }
        MessageType::MsgAppendResponse => format!(" match={index}"),
        MessageType::MsgHeartbeat => format!(" commit={commit}{round}"),
        MessageType::MsgHeartbeatResponse => round,
        MessageType::MsgSnapshot => {
            let metadata = message.get_snapshot().get_metadata();
            format!(" last={}@{}", metadata.index, metadata.term)
        }
        _ => String::new(),
    };
    format!("{} term={term}{details}", format!("{kind:?}").trim_start_matches("Msg"))
}

fn log_write(write: &RegionLogWrite) -> String {
    let reset = write.reset_to.map(|(index, term)| format!("reset={index}@{term}"));
    let entries = join(write.entries.iter().map(position), " ");
    let entries = (!entries.is_empty()).then(|| format!("[{entries}]"));
    let state = write.hard_state.as_ref().map(|state| {
        let vote = if state.vote == 0 { "none".to_owned() } else { id_name(PeerId(state.vote)) };
        format!("term={} vote={vote} commit={}", state.term, state.commit)
    });
    join([reset, entries, state].into_iter().flatten(), " ")
}

fn published(node: &Node, delegate: &Delegate) -> String {
    let mut text = format!("term={} leader={}", delegate.term, or_none(delegate.leader));
    if delegate.may_serve {
        text += " serving";
    }
    let before = node.delegate.as_ref().map_or(&node.region, |before| &before.region);
    if *before != *delegate.region {
        text += &format!(" {}", members(&delegate.region));
    }
    text
}

fn report(report: &RegionReport) -> String {
    let mut text = format!("report term={} {}", report.term, members(&report.region));
    for (label, peers) in [("down", &report.down), ("pending", &report.pending)] {
        if !peers.is_empty() {
            text += &format!(" {label}={}", join(peers.iter().copied().map(id_name), ","));
        }
    }
    text
}

fn position(entry: &Entry) -> String {
    format!("{}@{}", entry.index, entry.term)
}

fn payload(entry: &Entry) -> String {
    if entry.get_entry_type() != EntryType::EntryNormal {
        let context = ConfChangeV2::parse_from_bytes(&entry.data).unwrap().context;
        if context.is_empty() {
            return "leave the joint configuration".to_owned();
        }
        let changes: Vec<PeerChange> = codec::decode(&context).unwrap();
        return join(changes.iter().map(change), ", ");
    }
    if entry.data.is_empty() {
        return "no-op".to_owned();
    }
    let EntryPayload::Writes { commands, .. } = codec::decode(&entry.data).unwrap() else {
        panic!("not a write")
    };
    join(commands.iter().map(write), " ")
}

pub(super) fn write(command: &WriteCommand) -> String {
    if let WriteCommand::RawWrite { changes } = command
        && let [(key, RawChange::Put { value, .. })] = &changes[..]
    {
        return format!("{}={}", key.escape_ascii(), value.escape_ascii());
    }
    format!("{command:?}")
}

fn change(change: &PeerChange) -> String {
    match *change {
        PeerChange::AddVoter(peer) => format!("make {} a voter", name(peer)),
        PeerChange::AddLearner(peer) => format!("make {} a learner", name(peer)),
        PeerChange::Remove(peer) => format!("remove {}", name(peer)),
    }
}

pub(super) fn members(region: &Region) -> String {
    let member = |peer: &Peer| match peer.role {
        PeerRole::Voter => name(*peer),
        PeerRole::Learner => format!("{}(learner)", name(*peer)),
        PeerRole::IncomingVoter => format!("{}(incoming)", name(*peer)),
        PeerRole::DemotingVoter => format!("{}(demoting)", name(*peer)),
    };
    format!("members=[{}]", join(region.peers.iter().map(member), " "))
}

pub(super) fn time(moment: Moment) -> String {
    format!("{}ms", moment.since(START).as_millis())
}

pub(super) fn or_none(peer: Option<Peer>) -> String {
    peer.map_or("none".to_owned(), name)
}

fn name(peer: Peer) -> String {
    id_name(peer.id)
}

/// The cluster numbers its peers from 101.
fn id_name(id: PeerId) -> String {
    format!("n{}", id.get() - 100)
}

pub(super) fn join(parts: impl Iterator<Item = String>, separator: &str) -> String {
    parts.collect::<Vec<_>>().join(separator)
}
