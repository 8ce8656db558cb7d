//! Runs the real cores through random crashes, images and copies, and compares them with the truth:
//! the full list of beats that each disk has written.
use super::{CLUSTER, HOLD, info};
use crate::node::guard::core::{GuardCore, Record};
use std::collections::BTreeMap;
use troupe_actors::node::Directory;
use troupe_actors::runtime::env::Rngs;
use troupe_actors::runtime::real_env::SeededRngs;
use troupe_types::{Moment, NodeId, StoreId};

#[derive(Clone, Copy, PartialEq)]
enum Flaw {
    None,
    TellsBeforeSync,
    RunsAreNotRandom,
    WitnessesForget,
}

#[derive(Clone, Default)]
struct Disk {
    record: Record,
    /// The step in which each beat was written.
    beats: Vec<u32>,
    /// The beats of each other node when it was last admitted.
    relied_on: BTreeMap<u64, Vec<u32>>,
}

struct Process {
    node: u64,
    core: GuardCore,
    disk: Disk,
    relied_on: BTreeMap<u64, Vec<u32>>,
}

impl Process {
    fn start(node: u64, mut disk: Disk, step: u32, flaw: Flaw) -> Self {
        if flaw == Flaw::WitnessesForget {
            disk.record.knowledge.seen.clear();
        }
        let run = if flaw == Flaw::RunsAreNotRandom { 1 } else { step };
        let records = [(StoreId(node), disk.record.clone())].into();
        let core = GuardCore::new((CLUSTER, info(node)), records, run, HOLD);
        let mut process = Self { node, core, relied_on: disk.relied_on.clone(), disk };
        process.save(step, true);
        process
    }

    fn save(&mut self, step: u32, is_reported: bool) {
        let Some(record) = self.core.next_record(StoreId(self.node), false) else { return };
        if record.lineage != self.disk.record.lineage {
            self.disk.beats.push(step);
        }
        (self.disk.record, self.disk.relied_on) = (record.clone(), self.relied_on.clone());
        if is_reported {
            self.core.on_saved(StoreId(self.node), record);
        }
    }

    fn lacks(&self, beats: Option<&Vec<u32>>) -> bool {
        beats.is_some_and(|beats| !self.disk.beats.starts_with(beats))
    }
}

/// Returns whether the caller was exposed.
fn call(from: &mut Process, to: &mut Process) -> Result<bool, &'static str> {
    let is_behind = from.lacks(to.relied_on.get(&from.node));
    let is_believed = !to.lacks(from.relied_on.get(&to.node));
    let (lineages, directory) = (from.core.lineages(), Directory::default());
    let sender = (&info(from.node), &[StoreId(from.node)][..]);
    match (to.core.admit(Moment(0), sender, Some(&lineages)).is_ok(), is_behind) {
        (true, true) => return Err("a stray was admitted"),
        (false, false) => return Err("a healthy node was refused"),
        (true, false) => drop(to.relied_on.insert(from.node, from.disk.beats.clone())),
        (false, true) => {}
    }
    let answer = to.core.answer(from.core.question(&info(to.node), &directory), &directory);
    from.core.on_answer(NodeId(to.node), answer, &directory);
    if is_believed {
        from.relied_on.insert(to.node, to.disk.beats.clone());
    }
    let is_exposed = from.core.verdict().is_some();
    if is_exposed == (is_behind && is_believed) { Ok(is_exposed) } else { Err("a wrong verdict") }
}

/// Returns the number of strays that were exposed.
fn run(seed: u64, flaw: Flaw) -> Result<u32, &'static str> {
    let mut rng = SeededRngs::new(seed).rng("guard");
    let mut pick = |count: usize| rng.between(0, count as u64) as usize;
    let mut all: Vec<_> = (1..=3).map(|id| Process::start(id, Disk::default(), 1, flaw)).collect();
    let (mut images, mut exposed, mut starts) = (vec![(1, Disk::default())], 0, 1);
    for step in (2..160).step_by(2) {
        let (a, b) = (pick(all.len()), pick(all.len()));
        let one = &mut all[a];
        match pick(16) {
            // With more starts, a lineage may forget a run. Another test covers that.
            0 | 1 if starts < 8 => {
                if pick(2) == 0 {
                    one.save(step, false);
                }
                *one = Process::start(one.node, one.disk.clone(), step + 1, flaw);
                starts += 1;
            }
            // A rollback is a copy whose original is never picked again.
            2 if starts < 8 && seed.is_multiple_of(2) => {
                let (node, disk) = images[pick(images.len())].clone();
                all.push(Process::start(node, disk, step, flaw));
                starts += 1;
            }
            3 => images.push((one.node, one.disk.clone())),
            4 if flaw == Flaw::TellsBeforeSync => {
                let disk = one.disk.clone();
                one.save(step, true);
                one.disk = disk;
            }
            4..=7 => one.save(step, true),
            _ => {
                let Ok([from, to]) = all.get_disjoint_mut([a, b]) else { continue };
                if from.node != to.node && call(from, to)? {
                    all.remove(a);
                    exposed += 1;
                }
            }
        }
    }
    Ok(exposed)
}

#[test]
fn exactly_those_who_lack_a_witnessed_beat_are_refused() {
    let mut exposed = [0, 0];
    for seed in 0..2_000 {
        let count = run(seed, Flaw::None).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
        exposed[seed as usize % 2] += count;
    }
    assert!(exposed[0] > 500, "too few strays for a meaningful run: {exposed:?}");
    assert_eq!(exposed[1], 0, "odd seeds have only crashes");
}

#[test]
fn the_model_catches_broken_rules() {
    for (flaw, why) in [
        (Flaw::TellsBeforeSync, "a healthy node was refused"),
        (Flaw::RunsAreNotRandom, "a stray was admitted"),
        (Flaw::WitnessesForget, "a stray was admitted"),
    ] {
        assert!((0..2_000).any(|seed| run(seed, flaw) == Err(why)), "{why}");
    }
}
