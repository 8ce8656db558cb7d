//! An exhaustive model of a snapshot that a follower, the *donor*, sends for its leader.
//!
//! A log is the list of its entries' terms. The leader leads term 1, and may crash and lead term 2.
//! A rival may win term 3 without its knowledge. The target needs a snapshot throughout. Any call
//! may fail, and any order or snapshot may arrive late. The model's donor ignores its own term,
//! because a crash can take that back.
use std::collections::{BTreeSet, HashMap};

/// The index of the entry that adds the target.
const ADDED: usize = 2;
const MAX_ENTRIES: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    /// The snapshot holds everything that the leader had applied when it gave the order.
    Floor,
    /// The snapshot's last entry is from the order's term.
    OwnTerm,
    /// The target does not move a donor's snapshot to the leader's next term.
    KeepTerm,
    /// The leader keeps the entries after the floor.
    KeepLog,
    /// A halted or quarantined donor refuses.
    Healthy,
    /// A repeated order starts nothing.
    OnlyFirst,
    /// A failed call ends the attempt.
    GiveUp,
    /// After one attempt, the leader sends the snapshot, even if the donor reported success.
    Once,
}

/// A fault that never heals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Fault {
    None,
    DonorIsDead,
    DonorIsDamaged,
    TargetDiscards,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Order {
    term: u8,
    floor: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Attempt {
    None,
    Running(Order),
    Over,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stage {
    Generating,
    Sending,
    Done,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct World {
    fault: Fault,
    committed: Vec<u8>,
    is_deposed: bool,
    // The leader.
    term: u8,
    log: Vec<u8>,
    /// Its log before the crash, which another replica may still have.
    lost_log: Vec<u8>,
    applied: usize,
    truncated: usize,
    attempt: Attempt,
    // The network: an order and whether it is the first, and a snapshot's order and index.
    call: Option<(Order, bool)>,
    snapshot: Option<(Order, usize)>,
    // The donor.
    donor_applied: usize,
    task: Option<(Order, Stage)>,
    /// The orders that it has started since the leader last chose it.
    started: BTreeSet<u8>,
    // The target.
    target_term: u8,
    is_served: bool,
}

struct Model {
    without: Option<Rule>,
    next: Vec<World>,
}

type Verdict = Result<(), &'static str>;

fn require(holds: bool, otherwise: &'static str) -> Verdict {
    if holds { Ok(()) } else { Err(otherwise) }
}

impl Model {
    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn may(&mut self, is_enabled: bool, world: &World, change: impl FnOnce(&mut World)) {
        if is_enabled {
            let mut next = world.clone();
            change(&mut next);
            self.next.push(next);
        }
    }

    fn raft(&mut self, w: &World) {
        self.may(w.log.len() < MAX_ENTRIES, w, |w| w.log.push(w.term));
        self.may(!w.is_deposed && w.log.last() == Some(&w.term), w, |w| {
            (w.committed, w.applied) = (w.log.clone(), w.log.len());
        });
        self.may(w.term == 1 && !w.is_deposed, w, |w| {
            w.lost_log = std::mem::replace(&mut w.log, w.committed.clone());
            (w.term, w.attempt) = (2, Attempt::None);
        });
        for log in [&w.committed, &w.log, &w.lost_log] {
            self.may(!w.is_deposed && log.starts_with(&w.committed), w, |w| {
                (w.committed, w.is_deposed) = ([log, &[3][..]].concat(), true);
            });
        }
        let limit = match w.attempt {
            Attempt::Running(order) if self.has(Rule::KeepLog) => order.floor,
            _ => w.applied,
        };
        self.may(w.truncated < limit, w, |w| w.truncated = limit);
        self.may(w.donor_applied < w.committed.len(), w, |w| w.donor_applied += 1);
        self.may(true, w, |w| w.target_term = w.term);
    }

    fn leader(&mut self, w: &World) {
        let ended = if self.has(Rule::Once) { Attempt::Over } else { Attempt::None };
        match w.attempt {
            Attempt::None => self.may(true, w, |w| {
                let order = Order { term: w.term, floor: w.applied };
                (w.attempt, w.call) = (Attempt::Running(order), Some((order, true)));
                w.started.remove(&w.term);
            }),
            Attempt::Running(order) => {
                self.may(w.call.is_none(), w, |w| w.call = Some((order, false)));
                self.may(self.has(Rule::GiveUp), w, |w| w.attempt = ended);
                self.may(w.task == Some((order, Stage::Done)), w, |w| w.attempt = ended);
            }
            Attempt::Over => self.may(true, w, |w| w.is_served = true),
        }
    }

    fn donor(&mut self, w: &World) -> Verdict {
        // It crashes, fails, or forgets an order that is no longer repeated.
        self.may(true, w, |w| w.task = None);
        self.may(true, w, |w| w.call = None);
        let is_damaged = w.fault == Fault::DonorIsDamaged;
        if let Some((order, is_first)) = w.call
            && w.task.is_none()
            && w.fault != Fault::DonorIsDead
            && (is_first || !self.has(Rule::OnlyFirst))
            && (w.donor_applied >= order.floor || !self.has(Rule::Floor))
            && !(is_damaged && self.has(Rule::Healthy))
        {
            require(!w.started.contains(&order.term), "an order starts twice")?;
            self.may(true, w, |w| {
                (w.call, w.task) = (None, Some((order, Stage::Generating)));
                w.started.insert(order.term);
            });
        }
        if let Some((order, Stage::Generating)) = w.task
            && (w.committed[w.donor_applied - 1] == order.term || !self.has(Rule::OwnTerm))
        {
            require(!is_damaged, "damage spreads")?;
            self.may(true, w, |w| {
                w.snapshot = Some((order, w.donor_applied));
                w.task = Some((order, Stage::Sending));
            });
        }
        Ok(())
    }

    fn target(&mut self, w: &World) -> Verdict {
        let Some((order, index)) = w.snapshot else { return Ok(()) };
        let term = if self.has(Rule::KeepTerm) { order.term } else { w.target_term };
        let installs = term >= w.target_term && w.fault != Fault::TargetDiscards;
        if installs {
            require(index >= ADDED, "the snapshot lacks its target")?;
            // The leader counts the acknowledgement towards committing its own entries.
            let is_true = w.log.starts_with(&w.committed[..index]);
            require(term != w.term || is_true, "the leader gets a false acknowledgement")?;
            let is_awaited = w.attempt == Attempt::Running(order);
            require(!is_awaited || index >= w.truncated, "the next entries are gone")?;
        }
        self.may(true, w, |w| {
            (w.snapshot, w.is_served) = (None, installs);
            if w.task == Some((order, Stage::Sending)) {
                w.task = Some((order, Stage::Done));
            }
        });
        Ok(())
    }
}

fn start(fault: Fault) -> World {
    World {
        fault,
        committed: vec![1; ADDED],
        is_deposed: false,
        term: 1,
        log: vec![1; ADDED],
        lost_log: Vec::new(),
        applied: ADDED,
        truncated: 1,
        attempt: Attempt::None,
        call: None,
        snapshot: None,
        donor_applied: 1,
        task: None,
        started: BTreeSet::new(),
        target_term: 1,
        is_served: false,
    }
}

/// Visits every state, and checks that the target can still be served from each.
fn explore(fault: Fault, without: Option<Rule>) -> Verdict {
    let mut model = Model { without, next: Vec::new() };
    let mut worlds = vec![start(fault)];
    let mut numbers = HashMap::from([(start(fault), 0)]);
    let mut predecessors = vec![Vec::new()];
    let (mut at, mut served) = (0, Vec::new());
    while let Some(world) = worlds.get(at) {
        if world.is_served {
            served.push(at);
        } else {
            model.raft(world);
            model.leader(world);
            model.donor(world)?;
            model.target(world)?;
        }
        for next in model.next.drain(..) {
            let number = *numbers.entry(next).or_insert_with_key(|next| {
                worlds.push(next.clone());
                predecessors.push(Vec::new());
                worlds.len() - 1
            });
            predecessors[number].push(at);
        }
        at += 1;
    }
    let mut can_be_served = BTreeSet::new();
    while let Some(number) = served.pop() {
        if can_be_served.insert(number) {
            served.extend(&predecessors[number]);
        }
    }
    require(can_be_served.len() == worlds.len(), "the target waits for ever")
}

#[test]
fn the_target_is_served_safely_whatever_happens_to_the_donor() {
    for fault in [Fault::None, Fault::DonorIsDead, Fault::DonorIsDamaged, Fault::TargetDiscards] {
        assert_eq!(explore(fault, None), Ok(()), "{fault:?}");
    }
}

#[test]
fn every_rule_is_needed() {
    for (rule, fault, harm) in [
        (Rule::Floor, Fault::None, "the snapshot lacks its target"),
        (Rule::OwnTerm, Fault::None, "the leader gets a false acknowledgement"),
        (Rule::KeepTerm, Fault::None, "the leader gets a false acknowledgement"),
        (Rule::KeepLog, Fault::None, "the next entries are gone"),
        (Rule::Healthy, Fault::DonorIsDamaged, "damage spreads"),
        (Rule::OnlyFirst, Fault::None, "an order starts twice"),
        (Rule::GiveUp, Fault::DonorIsDead, "the target waits for ever"),
        (Rule::Once, Fault::TargetDiscards, "the target waits for ever"),
    ] {
        assert_eq!(explore(fault, Some(rule)), Err(harm), "without {rule:?}");
    }
}
