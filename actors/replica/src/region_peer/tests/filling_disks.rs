//! A model of disks that fill up at different times, under random faults.
use super::cluster::{Cluster, Node, REGION, put};
use super::halted::halt;
use super::room::delete;
use std::cell::Cell;
use troupe_runtime::env::{Rng, Rngs};
use troupe_runtime::real_env::SeededRngs;
use troupe_storage::raft_log::RaftLog;
use troupe_types::WriteCommand;
use troupe_types::raft_message::Room;

/// Free space, in values, below which a disk counts as short or exhausted.
const SHORT: u64 = 32;
const EXHAUSTED: u64 = 20;

/// Returns the free space of `node`, whose disk fits `size` values. Unapplied entries use space
/// too. As in a real Store there is hysteresis: resuming writes needs more space than continuing.
fn measure(node: &Node, size: u64, was_short: &Cell<bool>) -> Room {
    let is_delete = |command: &&WriteCommand| !command.stores_values();
    let deleted = node.commands.iter().filter(is_delete).count();
    let stored = node.commands.len().saturating_sub(2 * deleted) as u64;
    let last = node.log.state(REGION).unwrap().unwrap().last_index;
    // A halted replica accepts only a few unapplied entries.
    let unapplied = last.get().saturating_sub(node.applied.0.get());
    let used = stored + if node.is_halted { 0 } else { unapplied };
    assert!(used < size, "the disk of {} is full", node.me.store);
    let free = size - used;
    let enough = if was_short.get() { SHORT + SHORT / 2 } else { SHORT };
    was_short.set(free < enough);
    match free {
        _ if free >= enough => Room::Enough,
        EXHAUSTED.. => Room::Short,
        _ => Room::Exhausted,
    }
}

struct World {
    cluster: Cluster,
    stores: Vec<u64>,
    keys: u64,
    isolated_for: u64,
}

impl World {
    fn new(rng: &mut dyn Rng) -> Self {
        let count = if rng.between(0, 2) == 0 { 3 } else { 5 };
        let mut cluster = Cluster::of(count);
        for node in cluster.nodes.values_mut() {
            let size = rng.between(60, 140);
            let was_short = Cell::new(false);
            node.measure = Some(Box::new(move |node| measure(node, size, &was_short)));
        }
        Self { cluster, stores: (1..=count).collect(), keys: 0, isolated_for: 0 }
    }

    fn tick(&mut self) {
        self.cluster.tick(&self.stores, 1);
    }

    fn leader(&mut self) -> Option<u64> {
        let serves = |node: &Node| node.delegate.as_ref().is_some_and(|d| d.may_serve);
        let leaders = self.cluster.nodes.iter().filter(|(_, node)| serves(node));
        leaders.max_by_key(|(_, node)| node.delegate.as_ref().map(|d| d.term)).map(|(id, _)| *id)
    }

    /// Writes a client value, unless the leader's own disk is low and its Store would reject it.
    fn put(&mut self) {
        let Some(leader) = self.leader() else { return };
        let node = self.cluster.node(leader);
        if node.measure.as_ref().is_some_and(|measure| measure(node) == Room::Enough) {
            self.keys += 1;
            let key = format!("b{}", self.keys);
            self.cluster.write(leader, put(&key, &"v".repeat(900)));
        }
    }

    fn disturb(&mut self, rng: &mut dyn Rng) {
        let store = rng.between(1, self.stores.len() as u64 + 1);
        self.isolated_for += 1;
        match rng.between(0, 40) {
            0 => {
                self.cluster.isolate(store);
                self.isolated_for = 0;
            }
            1 => self.cluster.restart(store),
            _ if self.isolated_for > 6 => self.cluster.heal(),
            _ => {}
        }
    }

    /// Retries `command` until it succeeds.
    fn retry_until_done(&mut self, command: &WriteCommand) {
        for _ in 0..20 {
            self.tick();
            let Some(leader) = self.leader() else { continue };
            let waiter = self.cluster.write(leader, command.clone());
            for _ in 0..20 {
                match self.cluster.reply(leader, waiter) {
                    Some(Ok(_)) => return,
                    Some(Err(_)) => break,
                    None => self.tick(),
                }
            }
        }
        panic!("command never succeeded: {command:?}");
    }
}

/// Whichever disk fills first and whichever replica leads, no disk fills completely, deletes
/// succeed, and values are accepted again afterwards.
#[test]
fn disks_that_fill_up_at_different_times_keep_space_for_deletes() {
    for seed in 0..60 {
        println!("seed {seed}");
        let rng = &mut *SeededRngs::new(seed).rng("disks");
        let mut world = World::new(rng);
        let halts_at = if seed < 40 { None } else { Some(rng.between(0, 300)) };
        for round in 0..300 {
            if halts_at == Some(round) {
                halt(&mut world.cluster, 1);
            }
            world.disturb(rng);
            world.put();
            world.tick();
        }
        assert!(world.keys > 20, "{} values were written", world.keys);
        world.cluster.heal();
        for key in 1..=world.keys {
            world.retry_until_done(&delete(&format!("b{key}")));
        }
        // A halted replica does not count towards values, and the remaining disk may be too full
        // for the values withheld from it.
        if halts_at.is_none() {
            world.retry_until_done(&put("c", "1"));
        }
    }
}
