//! Attacks the rules of resolved timestamps with a model of two Regions, their leaders' Store and a
//! reader. The ledger and the promises are real. Each rule is also removed in turn, which must be noticed.
use super::{Finding, Ledger, Promises};
use std::collections::{BTreeMap, BTreeSet};
use troupe_runtime::env::{Rng, Rngs};
use troupe_runtime::real_env::SeededRngs;
use troupe_types::resolved::{Resolution, ResolvedRequest, Until};
use troupe_types::{
    KeyRange, LogIndex, Merge, Peer, PeerId, Region, RegionEpoch, RegionId, StoreId, Timestamp,
};

const LEADERS: StoreId = StoreId(1);
const READER: StoreId = StoreId(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Without {
    Nothing,
    RaisingMaxTs,
    LocksOfAwakeLeaders,
    LocksOfSleepers,
    LocksBeforeLeases,
    LeaseOfAwakeLeaders,
    LeaseOfGroups,
    AdvancingOnlyIfUpheld,
    NoticingWakes,
    AppliedIndex,
    WithdrawalsFirst,
    Resets,
}

#[derive(Default)]
struct Shard {
    /// The commit timestamp of each entry.
    log: Vec<u64>,
    /// By the first leader, and by the reader.
    applied: (u64, u64),
    is_deposed: bool,
    is_asleep: bool,
    /// Whether it slept when the last round looked.
    was_asleep: bool,
    has_changed: bool,
    /// The commit timestamp of a write that is not in the log yet.
    in_flight: Option<u64>,
    is_published: bool,
    /// The reader's timestamps, each with its applied index at the time.
    served: Vec<(u64, u64)>,
}

#[derive(Default)]
struct Round {
    step: u8,
    ts: u64,
    locked: BTreeSet<usize>,
    /// The leaders with a lease, and whether their promises advance.
    leaders: Vec<(usize, bool)>,
}

struct Model {
    without: Without,
    oracle: u64,
    max_ts: u64,
    shards: [Shard; 2],
    /// Whether the sleeping leaders had their lease when the last round looked.
    is_upheld: bool,
    round: Round,
    ledger: Ledger,
    promises: Promises,
}

fn id(shard: usize) -> RegionId {
    RegionId(shard as u64 + 10)
}

impl Model {
    fn timestamp(&mut self) -> u64 {
        self.oracle += 10;
        self.oracle
    }

    fn write(&mut self, at: usize) {
        let (fresh, max_ts, shard) = (self.timestamp(), self.max_ts, &mut self.shards[at]);
        match shard.in_flight.take() {
            Some(ts) => {
                shard.log.push(ts);
                shard.is_published = false;
                if !shard.is_deposed {
                    shard.is_asleep = false;
                    shard.applied.0 = shard.log.len() as u64;
                }
            }
            // A new leader has fetched a timestamp since its election.
            None if shard.is_deposed => shard.log.push(fresh),
            None => (shard.in_flight, shard.is_published) = (Some(max_ts + 1), true),
        }
    }

    fn look_at_locks(&mut self) {
        for (at, shard) in self.shards.iter().enumerate() {
            let ignored = if shard.is_asleep {
                Without::LocksOfSleepers
            } else {
                Without::LocksOfAwakeLeaders
            };
            if shard.is_published
                && shard.in_flight <= Some(self.round.ts)
                && self.without != ignored
            {
                self.round.locked.insert(at);
            }
        }
    }

    fn look_at_leases(&mut self) {
        // Both Regions have the same members, so their sleeping leaders share a lease.
        let is_upheld = self.shards.iter().all(|it| !(it.is_asleep && it.is_deposed));
        let has_flipped = std::mem::replace(&mut self.is_upheld, is_upheld) != is_upheld
            && self.without != Without::LeaseOfGroups;
        let advances = is_upheld || self.without == Without::AdvancingOnlyIfUpheld;
        let changed = (0..2).filter(|at| {
            let shard = &mut self.shards[*at];
            shard.was_asleep = shard.is_asleep;
            std::mem::take(&mut shard.has_changed) || !shard.is_asleep || has_flipped
        });
        let regions = self.ledger.begin(changed.chain(self.round.locked.clone()).map(id));
        for (at, shard) in
            self.shards.iter().enumerate().filter(|(at, _)| regions.contains(&id(*at)))
        {
            if !shard.is_deposed
                || (!shard.is_asleep && self.without == Without::LeaseOfAwakeLeaders)
            {
                self.round.leaders.push((at, shard.is_asleep && advances));
            }
        }
    }

    fn finish(&mut self) {
        let Round { ts, locked, leaders, .. } = std::mem::take(&mut self.round);
        self.ledger.begin(locked.iter().copied().map(id));
        let finding = |(at, advances): (usize, bool)| {
            let until = if advances { Until::Advancing } else { Until::Fixed(Timestamp(ts)) };
            let resolution =
                Resolution { version: 1, index: LogIndex(self.shards[at].applied.0), until };
            (id(at), Finding { resolution, stores: [LEADERS, READER].into() })
        };
        let findings: BTreeMap<_, _> =
            leaders.into_iter().filter(|(at, _)| !locked.contains(at)).map(finding).collect();
        self.ledger.finish(Timestamp(ts), findings, locked.into_iter().map(id).collect());
    }

    fn advance_round(&mut self) {
        self.round.step += 1;
        match (self.round.step, self.without == Without::LocksBeforeLeases) {
            (1, _) => self.round.ts = self.timestamp(),
            (2, _) if self.without == Without::RaisingMaxTs => {}
            (2, _) => self.max_ts = self.max_ts.max(self.round.ts),
            (3, false) | (4, true) => self.look_at_locks(),
            (3, true) | (4, false) => self.look_at_leases(),
            _ => self.finish(),
        }
    }

    fn pull(&mut self, applied: u64, arrives: bool) {
        let mut update = self.ledger.answer(ResolvedRequest { from: READER, applied });
        update.is_reset &= self.without != Without::Resets;
        if update.reached.is_none() && self.without == Without::WithdrawalsFirst {
            update.reached = Some(Timestamp(self.max_ts));
        }
        if arrives {
            self.promises.apply(LEADERS, update, |_| true);
        }
    }

    fn step(&mut self, rng: &mut dyn Rng) {
        let at = usize::from(rng.between(0, 2) == 0);
        let shard = &mut self.shards[at];
        match rng.between(0, 100) {
            0..45 => self.advance_round(),
            45..55 => self.write(at),
            55..65 if !shard.is_asleep && !shard.is_deposed => {
                shard.is_asleep = true;
                shard.has_changed = !shard.was_asleep || self.without != Without::NoticingWakes;
            }
            65..75 => shard.applied.1 = rng.between(shard.applied.1, shard.log.len() as u64 + 1),
            75..95 => self.pull(self.promises.applied(LEADERS), rng.between(0, 5) > 0),
            // A duplicate of the first request.
            95..97 => self.pull(0, false),
            // The timer's actor crashes.
            97 => self.round = Round::default(),
            // The end of its term withdraws its locks, but the next leader may commit the write.
            98 => {
                (shard.is_deposed, shard.is_published) =
                    (true, shard.is_published && shard.is_asleep)
            }
            _ => {}
        }
    }

    /// Reads at the resolved timestamps. Returns whether every read so far has seen all its commits.
    fn reads_hold(&mut self) -> bool {
        self.shards.iter_mut().enumerate().all(|(at, shard)| {
            let peers = vec![Peer::voter(PeerId(1), LEADERS)];
            let region = Region {
                id: id(at),
                range: KeyRange::default(),
                epoch: RegionEpoch::INITIAL,
                peers,
                merge: Merge::None,
            };
            let claimed =
                if self.without == Without::AppliedIndex { u64::MAX } else { shard.applied.1 };
            let read = (self.promises.resolved(&region, LogIndex(claimed)).get(), shard.applied.1);
            shard.served.extend((shard.served.last() != Some(&read)).then_some(read));
            shard.served.iter().all(|(ts, applied)| {
                (0..).zip(&shard.log).all(|(index, commit)| index < *applied || commit > ts)
            })
        })
    }
}

/// Returns the newest timestamp that was read at, or `None` if a read missed a commit.
fn run(seed: u64, without: Without) -> Option<u64> {
    let mut rng = SeededRngs::new(seed).rng("model");
    let (shards, is_upheld, round, promises) = Default::default();
    let mut model = Model {
        without,
        oracle: 0,
        max_ts: 0,
        shards,
        is_upheld,
        round,
        ledger: Ledger::new(seed),
        promises,
    };
    for _ in 0..120 {
        model.step(&mut *rng);
        if !model.reads_hold() {
            return None;
        }
    }
    model.shards[0].served.iter().map(|(ts, _)| *ts).max()
}

#[test]
fn no_read_at_a_resolved_timestamp_misses_a_commit() {
    let advanced = (0..3000)
        .filter(|seed| run(*seed, Without::Nothing).unwrap_or_else(|| panic!("seed {seed}")) > 0);
    assert!(advanced.count() > 2000);
}

#[test]
fn every_rule_is_needed() {
    use Without::*;
    for without in [
        RaisingMaxTs,
        LocksOfAwakeLeaders,
        LocksOfSleepers,
        LocksBeforeLeases,
        LeaseOfAwakeLeaders,
        LeaseOfGroups,
        AdvancingOnlyIfUpheld,
        NoticingWakes,
        AppliedIndex,
        WithdrawalsFirst,
        Resets,
    ] {
        assert!((0..20_000).any(|seed| run(seed, without).is_none()), "{without:?}");
    }
}

#[test]
fn a_sleeping_leader_is_mentioned_once_and_its_timestamp_keeps_advancing() {
    let mut ledger = Ledger::new(0);
    let resolution = Resolution { version: 1, index: LogIndex(5), until: Until::Advancing };
    let mut findings = BTreeMap::from([(id(0), Finding { resolution, stores: [READER].into() })]);
    let mut applied = 0;
    ledger.begin([id(0)]);
    for (ts, mentioned) in [(10, 1), (20, 0), (30, 0)] {
        assert_eq!(ledger.begin([]).len(), mentioned);
        ledger.finish(Timestamp(ts), std::mem::take(&mut findings), BTreeSet::new());
        let update = ledger.answer(ResolvedRequest { from: READER, applied });
        assert_eq!((update.regions.len(), update.reached), (mentioned, Some(Timestamp(ts))));
        applied = update.number;
    }
}

/// Regression: behind a slow link, awake leaders held up all others for ever.
#[test]
fn a_backlog_that_never_empties_starves_nobody() {
    let (mut ledger, mut applied, mut named) = (Ledger::new(0), 0, BTreeSet::new());
    ledger.answer(ResolvedRequest { from: READER, applied });
    applied += 1;
    for ts in [10, 20, 30].map(Timestamp) {
        let resolution = Resolution { version: 1, index: LogIndex(5), until: Until::Fixed(ts) };
        let awake = ledger.begin((0..3).map(id)).into_iter();
        let findings =
            awake.map(|region| (region, Finding { resolution, stores: [READER].into() }));
        ledger.finish(ts, findings.collect(), BTreeSet::new());
        let update = ledger.answer(ResolvedRequest { from: READER, applied });
        assert_eq!((update.reached, update.has_more), (Some(ts), true));
        named.extend(update.regions.iter().map(|(region, _)| *region));
        applied = update.number;
    }
    assert_eq!(named.len(), 3);
}
