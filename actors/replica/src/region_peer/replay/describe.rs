//! Describes the steps of a replay. `7@6` is the entry at index 7 from term 6.
//!
//! A description consists only of names and numbers. Keys and values appear nowhere but in the full
//! form, which follows on request.
use crate::region_peer::core::{Input, Output, RegionCore};
use raft::eraftpb::{Entry, Message};
use std::fmt::Debug;
use troupe_types::{Moment, Peer};

const INDENT: &str = "                      ";

pub(super) struct Transcript {
    pub lines: Vec<String>,
    pub steps: usize,
    shows_data: bool,
    began: Option<Moment>,
    state: Vec<(&'static str, String)>,
}

impl Transcript {
    pub(super) fn new(core: &RegionCore<()>, shows_data: bool) -> Self {
        let state = state(core);
        let lines = state.iter().map(|(name, value)| format!("{name:>10}  {value}"));
        let lines = lines
            .chain([String::new(), "step         ms  input, changes (*) and outputs (>)".into()]);
        Self { lines: lines.collect(), steps: 0, shows_data, began: None, state }
    }

    pub(super) fn input(&mut self, now: Moment, input: &Input<()>) {
        self.steps += 1;
        let ms = now.since(*self.began.get_or_insert(now)).as_secs_f64() * 1000.0;
        let text =
            if self.shows_data { format!("{input:?}") } else { name(input) + &of_input(input) };
        self.lines.push(format!("{:>4} {ms:>10.3}  {text}", self.steps));
    }

    pub(super) fn outcome(&mut self, core: &RegionCore<()>, out: &[Output<()>]) {
        let before = std::mem::replace(&mut self.state, state(core));
        for ((name, old), (_, new)) in
            before.iter().zip(&self.state).filter(|(old, new)| old != new)
        {
            self.lines.push(format!("{INDENT}* {name} {old} → {new}"));
        }
        for output in out {
            let texts = match output {
                _ if self.shows_data => vec![format!("{output:?}")],
                Output::Send(all) => {
                    all.iter().map(|(to, it)| format!("Send to {}", message(*to, it))).collect()
                }
                _ => vec![name(output) + &of_output(output)],
            };
            self.lines.extend(texts.iter().map(|text| format!("{INDENT}> {text}")));
        }
    }
}

fn state(core: &RegionCore<()>) -> Vec<(&'static str, String)> {
    let status = core.status();
    let (region, epoch) = (&status.region, status.region.epoch);
    let list = |all: Vec<String>| format!("[{}]", all.join(", "));
    let members = region.peers.iter().map(|it| format!("{:?} on Store {}", it.role, it.store));
    vec![
        ("members", list(members.collect())),
        ("epoch", format!("version {}, conf_ver {}", epoch.version, epoch.conf_ver)),
        ("term", status.term.to_string()),
        ("leader", status.leader.map_or("none".into(), |it| format!("Store {}", it.store))),
        ("lease", if status.lease_valid { "valid" } else { "none" }.into()),
        ("first", status.first_index.to_string()),
        ("last", status.last_index.to_string()),
        ("committed", status.committed.to_string()),
        ("applied", status.applied.to_string()),
        ("matched", list(status.matched.iter().map(|(_, index)| index.to_string()).collect())),
    ]
}

/// Returns the name of an enum's variant.
fn name(value: &impl Debug) -> String {
    format!("{value:?}").chars().take_while(char::is_ascii_alphanumeric).collect()
}

fn of_input(input: &Input<()>) -> String {
    match input {
        Input::RaftReceived { from, message: it, .. } => format!(" from {}", message(*from, it)),
        Input::SnapshotReceived { from, manifest, .. } => {
            format!(" {}@{} from Store {}", manifest.index, manifest.term, from.store)
        }
        Input::ProposeWrite { command, .. } => {
            format!(" {}, {} bytes", name(command), command.approximate_bytes())
        }
        Input::AdminRequest { command, .. } => format!(" {}", name(command)),
        Input::EntriesPersisted { number } => format!(" #{number}"),
        Input::EntriesApplied(it) => format!(" {}@{}", it.applied, it.applied_term),
        Input::AppliedQuery { index, .. }
        | Input::SnapshotBegun { index }
        | Input::SnapshotInstalled { index, .. }
        | Input::SnapshotSent { index, .. }
        | Input::LogMayBeCut { durable: index, .. } => format!(" {index}"),
        Input::DonorAnswered { answer, .. } => format!(" {}", name(answer)),
        Input::StoreUnreachable { store } => format!(" {store}"),
        _ => String::new(),
    }
}

fn of_output(output: &Output<()>) -> String {
    match output {
        Output::Persist { number, write } => format!(" #{number}{}", entries(&write.entries)),
        Output::Apply(all) => entries(all.iter().map(|it| &it.entry)),
        Output::Reply((), Ok(reply)) => format!(" {}", name(reply)),
        Output::Reply((), Err(error)) => format!(" {}", name(error)),
        Output::Permit((), index) | Output::Compact((index, _)) => format!(" {index}"),
        Output::SendSnapshot { to, .. } | Output::Tombstone(to) | Output::AskDonor(to, _) => {
            format!(" to Store {}", to.store)
        }
        Output::Note(to, note) => format!(" to Store {}: {}", to.store, name(note)),
        Output::Refuse { why, .. } => format!(": {why}"),
        Output::Role { role, .. } => format!(" {role}"),
        _ => String::new(),
    }
}

fn message(peer: Peer, message: &Message) -> String {
    let Message { msg_type, term, index, commit, reject, .. } = message;
    let (entries, verdict) = (entries(&message.entries), if *reject { " rejected" } else { "" });
    format!(
        "Store {}: {msg_type:?} term={term} index={index} commit={commit}{entries}{verdict}",
        peer.store
    )
}

fn entries<'a>(all: impl IntoIterator<Item = &'a Entry>) -> String {
    let mut all = all.into_iter().map(|entry| format!("{}@{}", entry.index, entry.term));
    match (all.next(), all.last()) {
        (None, _) => String::new(),
        (Some(only), None) => format!(" [{only}]"),
        (Some(first), Some(last)) => format!(" [{first} … {last}]"),
    }
}
