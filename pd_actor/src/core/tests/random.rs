//! Runs three nodes with random leader changes, lost and late write outcomes, and clock jumps.
//! Timestamps must increase for every observer, and no id may be issued twice.
use super::*;
use crate::oracle::PER_MS;
use troupe_types::pd::MAX_TIMESTAMPS;

/// A small xorshift generator. The seed determines the whole run.
pub(super) struct Dice(pub u64);

impl Dice {
    pub fn roll(&mut self, sides: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % sides
    }
}

struct World {
    dice: Dice,
    nodes: Vec<Bench>,
    /// Index of the node that leads the system Region.
    leader: usize,
    term: u64,
    /// The largest timestamp returned to any caller.
    largest: u64,
    /// In-flight requests by node and id, with the largest timestamp at the time each was sent.
    asked: BTreeMap<(usize, u64), u64>,
    ids: BTreeSet<u64>,
    timestamps: u64,
    reigns: u64,
    /// Breaks the rule that a deposed leader has no lease.
    keeps_leases: bool,
}

impl World {
    fn new(seed: u64) -> Self {
        let rows = Rows::default();
        let plan = |id| (id == 1).then(|| bootstrap_plan(9, 1));
        let mut nodes: Vec<Bench> = (1..=3).map(|id| Bench::new(id, &rows, plan(id))).collect();
        for node in &mut nodes {
            node.holds_writes = true;
        }
        Self {
            dice: Dice(seed * 2 + 1),
            nodes,
            leader: 0,
            term: 6,
            largest: 0,
            asked: BTreeMap::new(),
            ids: BTreeSet::new(),
            timestamps: 0,
            reigns: 0,
            keeps_leases: false,
        }
    }

    fn round(&mut self) {
        if self.dice.roll(40) == 0 {
            self.leader = usize::try_from(self.dice.roll(3)).unwrap();
            self.term += 1;
        }
        for i in 0..self.nodes.len() {
            self.nodes[i].pass(TICK / 2);
            if self.dice.roll(100) == 0 {
                self.nodes[i].unix.0 -= self.dice.roll(3_600_000);
            }
            self.tell_status(i);
            self.settle_write(i);
            self.ask(i);
            self.hear(i);
        }
    }

    /// A deposed leader may not find out for a while.
    fn tell_status(&mut self, i: usize) {
        let was_serving = self.nodes[i].core.is_serving();
        if i == self.leader {
            (self.nodes[i].term, self.nodes[i].has_lease) =
                (Term(self.term), self.dice.roll(4) > 0);
        } else {
            self.nodes[i].has_lease &= self.keeps_leases;
        }
        if self.dice.roll(2) == 0 {
            self.nodes[i].step(Input::Tick);
        }
        if i == self.leader {
            self.nodes[i].status(Some(Term(self.term)), None);
        } else if self.dice.roll(10) == 0 {
            self.nodes[i].status(None, None);
        }
        self.reigns += u64::from(was_serving && !self.nodes[i].core.is_serving());
    }

    /// Only the leader's writes reach the rows; outcomes may be lost either way.
    fn settle_write(&mut self, i: usize) {
        while !self.nodes[i].held.is_empty() && self.dice.roll(3) > 0 {
            let reaches = i == self.leader && self.dice.roll(10) > 0;
            if reaches && self.dice.roll(20) > 0 {
                self.nodes[i].release();
                continue;
            }
            let (id, expect, rows) = self.nodes[i].held.pop_front().unwrap();
            let outcome = if reaches {
                self.nodes[i].rows.write(&expect, &rows);
                WriteOutcome::Unknown { why: "lost".to_owned() }
            } else {
                WriteOutcome::TryAgain
            };
            self.nodes[i].step(Input::WriteDone { id, outcome });
        }
    }

    fn ask(&mut self, i: usize) {
        let count = 1 + u32::try_from(self.dice.roll(u64::from(MAX_TIMESTAMPS))).unwrap();
        let request = match self.dice.roll(3) {
            0 => PdRequest::AllocateIds { count: 1 + count % 900 },
            _ => PdRequest::Timestamps { count },
        };
        let id = self.nodes[i].send(request);
        self.asked.insert((i, id), self.largest);
        let (unix, lease) =
            (self.nodes[i].unix, self.nodes[i].has_lease.then_some(self.nodes[i].term));
        // Take more than a request is allowed to, so that milliseconds fill up.
        let count = count * (PER_MS / MAX_TIMESTAMPS);
        if let Ok(last) = self.nodes[i].oracle.take(count, unix, lease) {
            self.told(last.get(), count, self.largest);
        }
    }

    fn hear(&mut self, i: usize) {
        for (id, result) in std::mem::take(&mut self.nodes[i].replies) {
            let before = self.asked.remove(&(i, id)).expect("one reply per request");
            match result {
                Ok(PdReply::Timestamps { last, count }) => self.told(last.get(), count, before),
                Ok(PdReply::Ids { first, count }) => {
                    for id in first..first + u64::from(count) {
                        assert!(self.ids.insert(id), "id {id} was issued twice");
                    }
                }
                Ok(other) => panic!("unexpected {other:?}"),
                Err(_) => {}
            }
        }
    }

    fn told(&mut self, last: u64, count: u32, before: u64) {
        let first = last + 1 - u64::from(count);
        assert!(first > before, "{first} is not above {before}, issued before the request");
        self.largest = self.largest.max(last);
        self.timestamps += 1;
    }
}

#[test]
fn timestamps_increase_and_ids_are_unique_under_random_faults() {
    let (mut timestamps, mut ids, mut reigns) = (0, 0, 0);
    for seed in 0..60 {
        let mut world = World::new(seed);
        for _ in 0..400 {
            world.round();
        }
        timestamps += world.timestamps;
        ids += world.ids.len();
        reigns += world.reigns;
    }
    assert!(timestamps > 5_000 && ids > 50_000 && reigns > 200, "{timestamps} {ids} {reigns}");
}

#[test]
#[should_panic(expected = "issued before the request")]
fn timestamps_go_back_if_a_deposed_leader_keeps_its_lease() {
    for seed in 0..60 {
        let mut world = World { keeps_leases: true, ..World::new(seed) };
        (0..400).for_each(|_| world.round());
    }
}
