//! A model of transactions with timestamps from lanes, beside ones with timestamps from PD. ADR 38 has the
//! rules. It explores every interleaving, and leaving out any rule must break a promise.
//!
//! There are two keys, each in its own Region. A millisecond has four timestamps, of which the last two belong
//! to the lanes. PD's wall clock stands still, which is the worst case.
use std::collections::HashSet;
use std::hash::Hash;

const PER_MS: u8 = 4;
const FIRST_LANE: u8 = 2;
const GRANT_MS: u8 = 3;
const MAX_ATTEMPTS: u8 = 3;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    PdAvoidsLanes,
    PdKeepsPace,
    BoundCoversGrants,
    NewerCommitRefusesRead,
    EveryLockBlocksRead,
    LaterCommitIsNotBypassed,
    ScanNeedsInformedLeader,
    TenurePrecedesSafePoint,
}

type Verdict<T> = Result<T, &'static str>;

/// Visits every state that `next` reaches, and returns their number.
fn explore<S: Clone + Eq + Hash>(first: S, next: impl Fn(&S) -> Verdict<Vec<S>>) -> Verdict<usize> {
    let (mut seen, mut left) = (HashSet::from([first.clone()]), vec![first]);
    while let Some(state) = left.pop() {
        left.extend(next(&state)?.into_iter().filter(|it| seen.insert(it.clone())));
    }
    Ok(seen.len())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Step {
    /// Takes the start timestamp from PD, or from a lane.
    Begin(Option<u8>),
    Read(usize),
    CommitAtOnce(usize),
    Lock(usize),
    TakeCommitTs,
    /// Key 0 is the primary. Its commit is acknowledged.
    Commit(usize),
}

#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Txn {
    done: usize,
    attempts: u8,
    start: u8,
    commit: u8,
    /// A reader has passed its lock, so it must commit above this.
    pushed_to: u8,
    is_committed: bool,
    /// The versions that had been acknowledged when it began.
    must_see: Option<[u8; 2]>,
    /// The highest timestamp that its node has seen.
    seen: u8,
}

#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Region {
    versions: Vec<u8>,
    lock: Option<usize>,
    max_ts: u8,
    /// The highest timestamp at which a read has returned.
    read_at: u8,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct State {
    next: u8,
    bound_ms: u8,
    /// The lanes were granted by PD's present leader.
    is_first_term: bool,
    started: Vec<u8>,
    acknowledged: [u8; 2],
    regions: [Region; 2],
    txns: Vec<Txn>,
}

struct Model {
    without: Option<Rule>,
    scripts: Vec<Vec<Step>>,
}

impl Model {
    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn check(&self) -> Verdict<usize> {
        let first = State {
            next: PER_MS + 1,
            bound_ms: if self.has(Rule::BoundCoversGrants) { 1 + GRANT_MS } else { 2 },
            is_first_term: true,
            started: Vec::new(),
            acknowledged: [0; 2],
            regions: Default::default(),
            txns: vec![Txn { seen: PER_MS, ..Txn::default() }; self.scripts.len()],
        };
        explore(first, |state| {
            let mut all = Vec::new();
            if state.is_first_term {
                let next = state.bound_ms * PER_MS;
                all.push(State { next, is_first_term: false, ..state.clone() });
            }
            for id in 0..self.scripts.len() {
                let mut after = state.clone();
                self.step(&mut after, id)?;
                all.push(after);
            }
            Ok(all)
        })
    }

    fn ask_pd(&self, state: &mut State) -> u8 {
        if self.has(Rule::PdAvoidsLanes) && state.is_first_term && state.next % PER_MS >= FIRST_LANE
        {
            state.next = state.next.next_multiple_of(PER_MS);
        }
        state.bound_ms = state.bound_ms.max(state.next / PER_MS + 1);
        state.next += 1;
        state.next - 1
    }

    /// The node waits until PD must have left the timestamp's millisecond.
    fn ask_lane(&self, state: &mut State, lane: u8, seen: u8) -> Option<u8> {
        let is_free = |ts: &u8| ts % PER_MS == FIRST_LANE + lane;
        let ts = (seen + 1..(1 + GRANT_MS) * PER_MS).find(is_free)?;
        if self.has(Rule::PdKeepsPace) && state.is_first_term {
            state.next = state.next.max((ts + 1).next_multiple_of(PER_MS));
        }
        Some(ts)
    }

    fn step(&self, state: &mut State, id: usize) -> Verdict<()> {
        let Txn { done, start, commit, seen, attempts, .. } = state.txns[id];
        let Some(step) = self.scripts[id].get(done).filter(|_| attempts < MAX_ATTEMPTS) else {
            return Ok(());
        };
        let is_in_lane = matches!(self.scripts[id][0], Step::Begin(Some(_)));
        let retry = |state: &mut State, newer: u8| {
            state.regions.iter_mut().for_each(|it| _ = it.lock.take_if(|it| *it == id));
            let txn = &mut state.txns[id];
            (txn.done, txn.attempts, txn.seen) = (0, attempts + 1, newer.max(start));
            Ok(())
        };
        let newest = |state: &State, key: usize| state.regions[key].versions.last().copied();
        match *step {
            Step::Begin(lane) => {
                let start = match lane {
                    Some(lane) => self.ask_lane(state, lane, seen),
                    None => Some(self.ask_pd(state)),
                };
                let Some(start) = start else { return Ok(()) };
                if state.started.contains(&start) {
                    return Err("two transactions have one id");
                }
                state.started.push(start);
                state.started.sort_unstable();
                state.txns[id].start = start;
                state.txns[id].must_see.get_or_insert(state.acknowledged);
            }
            Step::Read(key) => {
                state.regions[key].max_ts = state.regions[key].max_ts.max(start);
                let sees_all_locks = is_in_lane && self.has(Rule::EveryLockBlocksRead);
                let blocks = |it: &usize| sees_all_locks || state.txns[*it].start <= start;
                if let Some(holder) = state.regions[key].lock.filter(blocks) {
                    let holder = &mut state.txns[holder];
                    let resolves_all = is_in_lane && self.has(Rule::LaterCommitIsNotBypassed);
                    if !holder.is_committed {
                        holder.pushed_to = holder.pushed_to.max(start);
                    } else if holder.commit <= start || resolves_all {
                        let ts = holder.commit;
                        state.regions[key].lock = None;
                        return add_version(state, key, ts);
                    }
                }
                let newer = newest(state, key).filter(|it| *it > start);
                if let Some(ts) =
                    newer.filter(|_| is_in_lane && self.has(Rule::NewerCommitRefusesRead))
                {
                    return retry(state, ts);
                }
                let region = &mut state.regions[key];
                let found = region.versions.iter().copied().rfind(|it| *it <= start).unwrap_or(0);
                if state.txns[id].must_see.is_some_and(|it| found < it[key]) {
                    return Err("a read missed an acknowledged commit");
                }
                region.read_at = region.read_at.max(start);
            }
            Step::CommitAtOnce(key) | Step::Lock(key) => {
                if state.regions[key].lock.is_some() {
                    return Ok(());
                } else if let Some(newer) = newest(state, key).filter(|it| *it > start) {
                    return retry(state, newer);
                } else if *step == Step::Lock(key) {
                    state.regions[key].lock = Some(id);
                } else {
                    let ts = state.regions[key].max_ts.max(start) + 1;
                    add_version(state, key, ts)?;
                    state.acknowledged[key] = ts;
                }
            }
            Step::TakeCommitTs => state.txns[id].commit = self.ask_pd(state),
            Step::Commit(0) if commit <= state.txns[id].pushed_to => return retry(state, 0),
            Step::Commit(key) => {
                if key == 0 {
                    (state.txns[id].is_committed, state.acknowledged) = (true, [commit; 2]);
                }
                if state.regions[key].lock.take_if(|it| *it == id).is_some() {
                    add_version(state, key, commit)?;
                }
            }
        }
        state.txns[id].done += 1;
        Ok(())
    }
}

fn add_version(state: &mut State, key: usize, ts: u8) -> Verdict<()> {
    let region = &mut state.regions[key];
    if ts <= region.read_at || region.versions.last().is_some_and(|it| ts <= *it) {
        return Err("a commit changed a snapshot that had been read");
    }
    region.versions.push(ts);
    Ok(())
}

/// Checks all combinations of three kinds of transaction.
fn check_transactions(without: Option<Rule>) -> Verdict<usize> {
    use Step::{Begin, Commit, CommitAtOnce, Lock, Read, TakeCommitTs};
    let kinds = [
        vec![Begin(None), Read(0), Read(1)],
        vec![Begin(None), CommitAtOnce(1)],
        vec![Begin(None), Lock(0), Lock(1), TakeCommitTs, Commit(0), Commit(1)],
        vec![Begin(Some(0)), Read(1), CommitAtOnce(0)],
        vec![Begin(Some(1)), Read(0), CommitAtOnce(1)],
    ];
    let mut states = 0;
    for chosen in (0_u32..1 << kinds.len()).filter(|it| it.count_ones() == 3) {
        let scripts = (0..kinds.len()).filter(|i| chosen >> i & 1 == 1).map(|i| kinds[i].clone());
        states += Model { without, scripts: scripts.collect() }.check()?;
    }
    Ok(states)
}

/// One Region on two Stores, and one round of garbage collection. Neither Store trusts what PD last told it.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Collection {
    is_advanced: bool,
    is_scanned: bool,
    leader: usize,
    knows_safe_point: [bool; 2],
    /// The leader has heard from PD since it began to lead.
    has_asked: bool,
}

fn check_collection(without: Option<Rule>) -> Verdict<usize> {
    explore(Collection::default(), |state| {
        let Collection { is_advanced, is_scanned, leader, mut knows_safe_point, has_asked } =
            *state;
        let is_informed = knows_safe_point[leader];
        let may_admit = has_asked || without == Some(Rule::TenurePrecedesSafePoint);
        if is_scanned && may_admit && !is_informed {
            return Err("a lock below the safe point came after the last scan");
        }
        knows_safe_point[leader] = is_advanced;
        let may_scan = is_informed || without == Some(Rule::ScanNeedsInformedLeader);
        Ok(vec![
            Collection { is_advanced: true, ..*state },
            Collection { is_scanned: is_scanned || (is_advanced && may_scan), ..*state },
            Collection { leader: 1 - leader, has_asked: false, ..*state },
            Collection { knows_safe_point, has_asked: true, ..*state },
        ])
    })
}

#[test]
fn no_interleaving_breaks_a_promise() {
    assert!(check_transactions(None).unwrap() > 10_000);
    assert!(check_collection(None).unwrap() > 10);
}

#[test]
fn every_rule_is_needed() {
    let missed = "a read missed an acknowledged commit";
    for (rule, broken) in [
        (Rule::PdAvoidsLanes, "two transactions have one id"),
        (Rule::PdKeepsPace, missed),
        (Rule::NewerCommitRefusesRead, missed),
        (Rule::EveryLockBlocksRead, missed),
        (Rule::LaterCommitIsNotBypassed, missed),
    ] {
        assert_eq!(check_transactions(Some(rule)), Err(broken), "{rule:?}");
    }
    assert!(check_transactions(Some(Rule::BoundCoversGrants)).is_err());
    for rule in [Rule::ScanNeedsInformedLeader, Rule::TenurePrecedesSafePoint] {
        assert!(check_collection(Some(rule)).is_err(), "{rule:?}");
    }
}
