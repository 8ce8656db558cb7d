//! Runs the golden scripts in `scripts/`. After each command the cluster runs until nothing is left
//! to do, and every event is printed (see `transcript.rs`). A tick is 100 ms.
//!
//! | command | effect |
//! |---|---|
//! | `cluster 3` | creates voters `n1` to `n3`, with no leader |
//! | `create n4` | creates an empty replica, as a Store does when it first hears from a leader |
//! | `tick 5 [n1 …]` | advances time by five ticks, which only these replicas notice (default: all) |
//! | `elect n1` | ticks only this replica until it leads |
//! | `sleep 70` | advances time by 70 ms without a tick |
//! | `put n1 b=1 … [times=20]` | proposes these writes in one batch |
//! | `read n1 [readers=3]`, `read n2 index=7` | reads with ReadIndex, or once an index is applied |
//! | `lease_read n1` | checks the published lease, as a gateway does |
//! | `transfer n1 to=n2`, `step_aside n1` | transfers leadership |
//! | `change n1 [learner=n4] [voter=n4] [remove=n4]` | changes the membership |
//! | `truncate n1` | lets the replica truncate its log |
//! | `isolate n1`, `drop [to=n1,…] [kind=Append]`, `heal` | chooses which messages are lost |
//! | `stall disk n1 …`, `stall apply n1 …`, `resume disk n1 …` | stops or resumes these threads |
//! | `restart n1` | rebuilds the replica from its disks |
//! | `status [n1 …]`, `applied [n1 …]` | prints the Raft state, or the writes applied from the log |
use super::cluster::{Cluster, FOREVER, START, learner, put, voter};
use super::logs::cut;
use super::transcript::{self, Transcript, join, members, or_none};
use crate::region_peer::core::Input;
use crate::router::RegionView;
use std::str::FromStr;
use std::time::Duration;
use troupe_golden::{Command, Runner, run_scripts};
use troupe_types::LogIndex;
use troupe_types::request::{AdminCommand, PeerChange, PeerStatus};

#[test]
fn replica_scripts() {
    run_scripts::<Script>(file!());
}

/// A replica's name, such as `n1`.
struct Replica(u64);

impl FromStr for Replica {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        text.strip_prefix('n').and_then(|store| store.parse().ok()).map(Self).ok_or(())
    }
}

#[derive(Default)]
struct Script(Option<Cluster>);

impl Runner for Script {
    fn run(&mut self, command: &mut Command) -> Vec<String> {
        if command.name == "cluster" {
            let mut cluster = Cluster::of(command.word());
            // The replicas publish their initial state before the transcript begins.
            for store in stores(&cluster, command) {
                cluster.step(store, Input::Flush);
            }
            cluster.transcript = Some(Transcript { lines: Vec::new(), now: START });
            self.0 = Some(cluster);
            return Vec::new();
        }
        let cluster = self.0.as_mut().expect("a script starts with `cluster`");
        if let Some(lines) = inspect(cluster, command) {
            return lines;
        }
        act(cluster, command);
        cluster.settle();
        std::mem::take(&mut cluster.transcript.as_mut().unwrap().lines)
    }
}

fn act(cluster: &mut Cluster, command: &mut Command) {
    match command.name.as_str() {
        "create" => cluster.create(learner(store(command))),
        "tick" => {
            let ticks = command.word();
            cluster.tick(&stores(cluster, command), ticks);
        }
        "elect" => cluster.elect(store(command)),
        "sleep" => cluster.now = cluster.now.after(Duration::from_millis(command.word())),
        "put" => propose(cluster, command),
        "read" => read(cluster, command),
        "transfer" => {
            let to = voter(command.value::<Replica>("to").0);
            cluster.admin(store(command), AdminCommand::TransferLeader { to });
        }
        "step_aside" => {
            cluster.give(store(command), Input::StepAside { require_free_space: false })
        }
        "change" => {
            let mut peer = |role| command.option(role).map(|Replica(store)| store);
            let changes = [
                peer("learner").map(learner).map(PeerChange::AddLearner),
                peer("voter").map(voter).map(PeerChange::AddVoter),
                peer("remove").map(learner).map(PeerChange::Remove),
            ];
            cluster.change(store(command), changes.into_iter().flatten().collect());
        }
        "truncate" => {
            cut(cluster, store(command));
        }
        "isolate" => cluster.isolate(store(command)),
        "drop" => drop_messages(cluster, command),
        "heal" => cluster.heal(),
        "stall" => set_stalled(cluster, command, true),
        "resume" => set_stalled(cluster, command, false),
        "restart" => cluster.restart(store(command)),
        other => panic!("unknown command `{other}`"),
    }
}

fn propose(cluster: &mut Cluster, command: &mut Command) {
    let (store, times) = (store(command), command.option("times").unwrap_or(1));
    let writes = command.pairs();
    for _ in 0..times {
        for (key, value) in &writes {
            cluster.propose(store, put(key, value));
        }
        cluster.step(store, Input::Flush);
        cluster.settle();
    }
}

fn read(cluster: &mut Cluster, command: &mut Command) {
    let store = store(command);
    if let Some(index) = command.option("index").map(LogIndex) {
        let waiter = cluster.waiter();
        return cluster.give(store, Input::AppliedQuery { index, deadline: FOREVER, waiter });
    }
    for _ in 0..command.option("readers").unwrap_or(1) {
        cluster.read(store);
    }
    cluster.step(store, Input::Flush);
}

fn drop_messages(cluster: &mut Cluster, command: &mut Command) {
    let to: Vec<Replica> = command.list("to");
    let kind = command.option::<String>("kind").map(|kind| format!("Msg{kind}"));
    cluster.loses = Box::new(move |packet| {
        let actual = format!("{:?}", packet.message.get_msg_type());
        (to.is_empty() || to.iter().any(|Replica(store)| *store == packet.to.store.get()))
            && kind.as_ref().is_none_or(|kind| *kind == actual)
    });
}

fn set_stalled(cluster: &mut Cluster, command: &mut Command, is_stalled: bool) {
    let thread: String = command.word();
    for store in stores(cluster, command) {
        match thread.as_str() {
            "disk" => cluster.node(store).hold_disk = is_stalled,
            "apply" => cluster.node(store).hold_apply = is_stalled,
            other => panic!("unknown thread `{other}`"),
        }
    }
}

/// Runs `command` if it only looks at the replicas.
fn inspect(cluster: &mut Cluster, command: &mut Command) -> Option<Vec<String>> {
    let describe = match command.name.as_str() {
        "status" => status,
        "applied" => applied,
        "lease_read" => lease_read,
        _ => return None,
    };
    let stores = stores(cluster, command).into_iter();
    Some(stores.map(|store| format!("n{store}  {}", describe(cluster, store))).collect())
}

fn status(cluster: &mut Cluster, store: u64) -> String {
    let PeerStatus { region, leader, term, first_index, last_index, committed, applied, .. } =
        cluster.status(store);
    let (leader, members) = (or_none(leader), members(&region));
    let log = match first_index > last_index {
        true => format!("empty after {last_index}"),
        false => format!("{first_index}..={last_index}"),
    };
    format!(
        "term={term} leader={leader} log=[{log}] commit={committed} applied={applied} {members}"
    )
}

fn applied(cluster: &mut Cluster, store: u64) -> String {
    format!("applied [{}]", join(cluster.node(store).commands.iter().map(transcript::write), " "))
}

fn lease_read(cluster: &mut Cluster, store: u64) -> String {
    let (view, now) = (RegionView::default(), cluster.now);
    let node = cluster.node(store);
    if let Some(delegate) = node.delegate.clone() {
        view.publish(delegate);
    }
    view.set_lease(node.lease);
    let verdict = if view.leads(now) { "serves" } else { "cannot serve" };
    format!("{verdict} a lease read at {}", transcript::time(now))
}

fn store(command: &mut Command) -> u64 {
    command.word::<Replica>().0
}

/// Takes the replicas that `command` names, or all replicas if it names none.
fn stores(cluster: &Cluster, command: &mut Command) -> Vec<u64> {
    let named: Vec<u64> = command.words().into_iter().map(|Replica(store)| store).collect();
    if named.is_empty() { cluster.nodes.keys().copied().collect() } else { named }
}
