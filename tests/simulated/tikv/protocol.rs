//! A model of how a transaction of a TiKV client is decided (ADR 23). It visits every order of the
//! Store commands of its owner, and of any number of resolvers on nodes and in other clients. Each
//! key has its own Region. A step, once sent, runs at any later time, repeatedly or never. That
//! covers delayed, repeated and lost messages, and an owner or a node that dies.
//!
//! 1. A repeated prewrite keeps the lock's commit mode and timestamp.
//! 2. A rollback leaves a record, and so does a check that finds no lock. It refuses prewrites.
//! 3. A status check does not roll back an async commit merely because it has expired.
//! 4. A commit fails if the key has committed at another timestamp. The client learns no outcome.
//! 5. If a secondary has fallen back to two-phase commit, a resolver lets the primary decide.
//! 6. If all keys are locked, a resolver commits the primary before any other key.
//! 7. A status check shows only client-go that a lock belongs to an async commit, and only if it has secondaries.
//! 8. `Cleanup` runs as a status check.
//! 9. A status check for garbage collection forces an outcome. Only progress depends on this.
//! 10. Before a rollback of a locked secondary, the node forces an outcome at the primary.
//!     client-go needs neither this rule nor the next, because it rolls back its primary first.
//! 11. Before it looks for those locks, it fences the keys against late prewrites.
//! 12. The owner rolls back its primary directly, because only it knows of failed checks.
//! 13. Rule 10 also applies to `ResolveLock`.
//! 14. `ResolveLock` only releases a lock that was pessimistic when it was listed.
//! 15. A key that the Rust client only checks gets a lock.
//! 16. A prewrite that only checks does not raise the commit timestamp.
//! 17. Nor does it fall back to two-phase commit.
//! 18. A prewrite's failure is reported as unknown if an earlier attempt may still arrive.
//! 19. If client-go checks a secondary with an async lock, the node forces an outcome and reports that.
//!
//! As in TiKV, no lock of a Go async commit names a key that is only checked. If the locks expire
//! before the owner has rolled back its primary, a resolver commits even if that check fails. The Rust
//! client forgets its own lost attempts, so its errors after one count as unknown outcomes.
//!
//! Not modelled: one-phase commit, flushes, shared locks, splits, requests with several keys, and the
//! error that the Rust client gets instead of a fallback.
use std::collections::{BTreeMap, VecDeque, btree_map::Entry};
use {Key::*, Rule::*, Step::*};

/// Declares an enum together with the list of its variants.
macro_rules! listed {
    ($name:ident in $list:ident: $($variant:ident),*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        enum $name { $($variant),* }
        const $list: &[$name] = &[$($name::$variant),*];
    };
}

listed! { Rule in RULES:
    KeepFirstLock, RecordRollback, SpareAsyncPrimary, RefuseOtherTimestamp, HeedFallback,
    CommitPrimaryFirst, HideAsyncCommit, CleanupAsStatus, ForceForCollector, AskBeforeRollback,
    FenceBeforeRollback, OwnerRollsBackPrimary, AskBeforeResolve, OnlyReleasePessimistic,
    LockRustChecks, CheckKeepsTimestamp, CheckNeverFallsBack, ReportUnknown, DecideBeforeShowing
}

listed! { Step in STEPS:
    // The owner's requests, and the node's steps for a rollback.
    Prewrite, Commit, Fence, ListForRollback, Rollback,
    // The node's resolver.
    Status, ForceTwoPhase, CheckSecondary, Conclude, CommitPrimary, Resolve, Release,
    // Other clients, and the node's steps for `ResolveLock`.
    Ask, Cleanup, Collect, Recover, Inspect, ResolveLock, ListForResolve,
    // Replies.
    Prewritten, SeenLocked, Decided
}

const KEYS: usize = 3;
const PRIMARY: usize = 0;
const LAST: usize = KEYS - 1;

/// 0 stands for a rollback, or in a prewrite for two-phase commit. Async locks get 1 or 2.
type Ts = u8;
/// The timestamp of a two-phase commit, and of the Rust client's second call of `commit`.
const FROM_PD: Ts = 3;
const RETRIED: Ts = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Empty,
    Pessimistic,
    /// With the least timestamp of an async commit, or 0.
    Locked(Ts),
    Committed(Ts),
    RolledBack,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    Prewriting,
    Committing(Ts),
    Acknowledged(Ts),
    /// It has reported a definite failure of this key.
    Failed(usize),
    Unknown,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    keys: [Key; KEYS],
    owner: Owner,
    /// For each step and key, a bit for each timestamp with which the step has been sent.
    sent: [[u8; KEYS]; STEPS.len()],
}

impl State {
    fn send(&mut self, step: Step, key: usize, ts: Ts) {
        self.sent[step as usize][key] |= 1 << ts;
    }

    fn send_all(&mut self, step: Step, ts: Ts) {
        (0..KEYS).for_each(|key| self.send(step, key, ts));
    }

    fn decide(&mut self, ts: Ts) {
        self.send(Decided, PRIMARY, ts);
        self.send_all(Resolve, ts);
    }

    fn commit(&mut self, key: usize, ts: Ts) {
        if matches!(self.keys[key], Locked(least) if least <= ts) {
            self.keys[key] = Committed(ts);
        }
    }

    /// Returns each maximum that one async reply from each of the first `keys` keys can have.
    fn maxima(&self, reply: Step, keys: usize) -> Vec<Ts> {
        let replies = &self.sent[reply as usize][..keys];
        let is_maximum = |ts: &Ts| {
            replies.iter().any(|bits| bits & (1 << ts) != 0)
                && replies.iter().all(|bits| bits & ((2 << ts) - 2) != 0)
        };
        (1..FROM_PD).filter(is_maximum).collect()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Optimistic,
    Pessimistic,
    /// The last key is only checked.
    PassingCheck,
    FailingCheck,
}

/// One transaction, under the protocol with at most one rule removed.
#[derive(Clone, Copy, Debug)]
struct Model {
    without: Option<Rule>,
    is_go: bool,
    is_async: bool,
    kind: Kind,
    /// Whether locks may expire, or fall below a safe point.
    expires: bool,
    /// Whether to demand what TiKV does not promise either.
    is_strict: bool,
}

impl Model {
    fn has(&self, rule: Rule) -> bool {
        !matches!(self.without, Some(it) if it == rule)
    }

    /// Returns the number of keys that get a lock.
    fn locked(&self) -> usize {
        let has_check = matches!(self.kind, Kind::PassingCheck | Kind::FailingCheck);
        if has_check && (self.is_go || !self.has(LockRustChecks)) { LAST } else { KEYS }
    }

    /// Returns the number of keys that an async commit's primary names, including itself.
    fn named(&self) -> usize {
        if self.is_go { self.locked() } else { KEYS }
    }

    fn start(&self) -> State {
        let is_pessimistic = self.kind == Kind::Pessimistic;
        let keys = [if is_pessimistic { Pessimistic } else { Empty }; KEYS];
        let mut it = State { keys, owner: Owner::Prewriting, sent: [[0; KEYS]; STEPS.len()] };
        // Only Go is told of a fallback.
        let modes = if self.is_async { Ts::from(!self.is_go)..FROM_PD } else { 0..1 };
        modes.for_each(|ts| it.send_all(Prewrite, ts));
        let others: &[Step] = if self.expires { &[Ask, Cleanup, Collect, Status] } else { &[Ask] };
        others.iter().for_each(|step| it.send(*step, PRIMARY, 0));
        if is_pessimistic && self.expires {
            it.send_all(Release, 0);
            // The Rust client takes the loss of a pessimistic primary lock for a rollback.
            it.send_all(ResolveLock, 0);
        }
        it
    }

    fn roll_back(&self, it: &mut State, key: usize) {
        if !matches!(it.keys[key], Committed(_)) {
            it.keys[key] = if self.has(RecordRollback) { RolledBack } else { Empty }
        }
    }

    /// Returns whether a commit of the primary at `ts` is answered with success.
    fn has_committed(&self, it: &State, ts: Ts) -> bool {
        let is_any_ts = !self.has(RefuseOtherTimestamp);
        matches!(it.keys[PRIMARY], Committed(at) if at == ts || is_any_ts)
    }

    fn prewrite(&self, it: &mut State, key: usize, ts: Ts) {
        let reply = match it.keys[key] {
            RolledBack => return,
            _ if key == LAST && self.kind == Kind::FailingCheck => return,
            _ if key >= self.locked() => {
                let ts = ts.max(Ts::from(self.is_async && self.has(CheckNeverFallsBack)));
                if self.has(CheckKeepsTimestamp) { ts.min(1) } else { ts }
            }
            Committed(at) => at * Ts::from(self.is_async),
            Locked(first) if self.has(KeepFirstLock) => first,
            _ => {
                it.keys[key] = Locked(ts);
                ts
            }
        };
        if it.owner == Owner::Prewriting {
            it.send(Prewritten, key, reply);
        }
    }

    /// Runs one Store command, and sends what follows from its reply.
    fn run(&self, it: &mut State, step: Step, key: usize, ts: Ts) {
        let is_direct = key == PRIMARY && self.has(OwnerRollsBackPrimary);
        match (step, it.keys[key]) {
            (Prewrite, _) => self.prewrite(it, key, ts),
            (Commit, _) => it.commit(key, ts),
            (Fence, held) => {
                if self.is_go {
                    it.send(Rollback, key, 0);
                }
                if self.has(FenceBeforeRollback) && !matches!(held, Locked(_)) {
                    self.roll_back(it, key);
                }
                it.send(ListForRollback, key, 0);
            }
            // If the outcome is a rollback, `decide` sends it to this key.
            (ListForRollback, Locked(_)) if self.has(AskBeforeRollback) && !is_direct => {
                it.send(Status, PRIMARY, 0)
            }
            (ListForRollback, _) => it.send(Rollback, key, 0),
            (Rollback, Committed(_)) => {}
            (Rollback, _) => {
                self.roll_back(it, key);
                // Go sends the other rollbacks only after this one.
                if key == PRIMARY {
                    it.send_all(Fence, 0);
                }
            }
            _ => self.run_resolver(it, step, key, ts),
        }
    }

    fn run_resolver(&self, it: &mut State, step: Step, key: usize, ts: Ts) {
        match (step, it.keys[key]) {
            (Status | ForceTwoPhase | CheckSecondary, Committed(at)) => it.decide(at),
            (Status, Locked(least @ 1..)) if self.has(SpareAsyncPrimary) => {
                it.send(SeenLocked, key, least);
                it.send(Conclude, key, 0);
                (1..self.named()).for_each(|key| it.send(CheckSecondary, key, 0));
            }
            (CheckSecondary, Locked(0)) if self.has(HeedFallback) => {
                it.send(ForceTwoPhase, PRIMARY, 0)
            }
            (CheckSecondary, Locked(least)) => it.send(SeenLocked, key, least.max(1)),
            (Status | ForceTwoPhase | CheckSecondary, _) => {
                self.roll_back(it, key);
                it.decide(0);
            }
            (Conclude | Recover, _) => {
                for ts in it.maxima(SeenLocked, self.named()) {
                    match step {
                        Recover => it.send_all(ResolveLock, ts),
                        _ if self.has(CommitPrimaryFirst) => it.send(CommitPrimary, key, ts),
                        _ => it.decide(ts),
                    }
                }
            }
            (CommitPrimary, Locked(_) | Committed(_)) => {
                it.commit(key, ts);
                if self.has_committed(it, ts) {
                    it.decide(ts);
                }
            }
            (CommitPrimary, _) => it.decide(0),
            (Resolve, Locked(_) | Pessimistic) if ts == 0 => self.roll_back(it, key),
            (Resolve | Release, Pessimistic) => it.keys[key] = Empty,
            (Resolve, _) => it.commit(key, ts),
            _ => self.run_other_client(it, step, key, ts),
        }
    }

    fn run_other_client(&self, it: &mut State, step: Step, key: usize, ts: Ts) {
        match (step, it.keys[key]) {
            (Ask | Cleanup | Collect, Committed(at)) => it.send_all(ResolveLock, at),
            (Ask | Cleanup | Collect, RolledBack) => it.send_all(ResolveLock, 0),
            (Ask, _) if !self.expires => {}
            (Cleanup, Locked(1..)) if !self.has(CleanupAsStatus) => self.roll_back(it, key),
            // The Rust client sees no secondaries, and computes a commit timestamp of 0.
            (Collect, Locked(1..)) if !self.has(ForceForCollector) => it.send_all(ResolveLock, 0),
            (Ask, Locked(1..)) if !self.has(HideAsyncCommit) => it.send(Recover, key, 0),
            (Ask | Cleanup | Collect, Locked(1..)) => {
                it.send(Status, key, 0);
                (1..self.named()).for_each(|key| it.send(Inspect, key, 0));
            }
            // client-go recovers an async commit. Its readers act on what it concludes.
            (Inspect, Locked(0)) => it.send(ForceTwoPhase, PRIMARY, 0),
            (Inspect, Locked(_)) if self.has(DecideBeforeShowing) => it.send(Status, PRIMARY, 0),
            (Inspect, Locked(_)) => it.send(Recover, PRIMARY, 0),
            (Inspect, held) => {
                self.roll_back(it, key);
                let outcome = if let Committed(at) = held { at } else { 0 };
                it.send(Decided, PRIMARY, outcome);
                it.send_all(ResolveLock, outcome);
            }
            (Ask | Cleanup | Collect, _) => self.roll_back(it, key),
            (ResolveLock, Pessimistic) if self.has(OnlyReleasePessimistic) => {
                it.send(Release, key, 0)
            }
            (ResolveLock, Locked(_) | Pessimistic) => {
                let asks = ts == 0 && self.has(AskBeforeResolve);
                it.send(if asks { ListForResolve } else { Resolve }, key, ts);
            }
            (ListForResolve, Locked(_)) => it.send(Status, PRIMARY, 0),
            (ListForResolve, _) => it.send(Resolve, key, 0),
            _ => {}
        }
    }

    /// Returns the states that the owner may enter next.
    fn choices(&self, it: &State) -> Vec<Owner> {
        let (mut all, replies) = (Vec::new(), it.sent[Prewritten as usize]);
        match it.owner {
            Owner::Prewriting => {
                let may_fail = |key: &usize| !matches!(it.keys[*key], Locked(_) | Committed(_));
                all.extend((0..KEYS).filter(may_fail).map(Owner::Failed));
                all.extend(it.maxima(Prewritten, KEYS).into_iter().map(Owner::Acknowledged));
                if !replies.contains(&0) && replies.iter().any(|bits| bits & 1 != 0) {
                    // It fails if PD does not answer.
                    all.extend([Owner::Committing(FROM_PD), Owner::Failed(PRIMARY)]);
                }
            }
            Owner::Committing(ts) => {
                all.extend(self.has_committed(it, ts).then_some(Owner::Acknowledged(ts)));
                all.extend((it.keys[PRIMARY] == RolledBack).then_some(Owner::Failed(PRIMARY)));
                all.extend((!self.is_go).then_some(Owner::Committing(RETRIED)));
            }
            _ => return all,
        }
        // After an unknown outcome, Go sends nothing more.
        all.extend((!self.is_go).then_some(Owner::Unknown));
        all
    }

    fn enter(&self, mut it: State, owner: Owner) -> State {
        (it.owner, it.sent[Prewritten as usize]) = (owner, [0; KEYS]);
        match owner {
            Owner::Committing(ts) => it.send(Commit, PRIMARY, ts),
            Owner::Acknowledged(ts) => it.send_all(Commit, ts),
            _ if self.is_go => it.send(Fence, PRIMARY, 0),
            _ if self.kind == Kind::Pessimistic => it.send_all(Release, 0),
            _ => it.send_all(Fence, 0),
        }
        if let Owner::Failed(key) = owner
            && self.has(ReportUnknown)
        {
            it.sent[Prewrite as usize][key] = 0;
        }
        it
    }

    /// Applies the steps that change no key, and returns the results of all others. This loses
    /// nothing, because such a step only sends more steps, and those need never run.
    fn successors(&self, state: &mut State) -> Vec<State> {
        loop {
            let (before, mut all) = (state.sent, Vec::new());
            for &step in STEPS {
                for key in 0..KEYS {
                    let mut bits = state.sent[step as usize][key];
                    while bits != 0 {
                        let mut next = *state;
                        self.run(&mut next, step, key, bits.trailing_zeros() as Ts);
                        if next.keys[key] == state.keys[key] {
                            *state = next
                        } else {
                            all.push(next)
                        }
                        bits &= bits - 1;
                    }
                }
            }
            if state.sent == before {
                all.extend(self.choices(state).into_iter().map(|it| self.enter(*state, it)));
                return all;
            }
        }
    }

    fn broken_promise(&self, it: &State) -> Option<&'static str> {
        // Readers act on a resolver's decision, so it counts like a record.
        let (mut outcomes, mut least, mut is_whole) = (it.sent[Decided as usize][PRIMARY], 0, true);
        for key in &it.keys[..self.locked()] {
            match *key {
                Committed(ts) => outcomes |= 1 << ts,
                Locked(ts) => least = least.max(ts),
                _ => is_whole = false,
            }
        }
        let (mut commits, is_whole) = (outcomes & !1, is_whole && outcomes & 1 == 0);
        let is_excused = self.is_go && self.is_async && self.expires && !self.is_strict;
        match it.owner {
            Owner::Acknowledged(_) if !is_whole => {
                return Some("an acknowledged commit is never undone");
            }
            Owner::Acknowledged(ts) => commits |= 1 << ts,
            _ => {}
        }
        match it.owner {
            _ if commits == 0 => None,
            _ if !is_whole => Some("all keys get the same outcome"),
            _ if commits.count_ones() > 1 || commits < 1 << least => {
                Some("a commit has one timestamp")
            }
            _ if self.kind == Kind::FailingCheck && !is_excused => {
                Some("a failed check never commits")
            }
            Owner::Failed(key) if key < self.locked() || !is_excused => {
                Some("a definite failure never commits")
            }
            _ => None,
        }
    }

    /// Returns the first promise that some state breaks, and prints the path to that state.
    fn check(&self) -> Result<(), &'static str> {
        let (mut parents, mut open) = (BTreeMap::new(), VecDeque::from([self.start()]));
        while let Some(first) = open.pop_front() {
            let mut state = first;
            for next in self.successors(&mut state) {
                if let Entry::Vacant(entry) = parents.entry(next) {
                    entry.insert(first);
                    open.push_back(next);
                }
            }
            if let Some(promise) = self.broken_promise(&state) {
                println!("{self:?}, last state first:");
                std::iter::successors(Some(&first), |it| parents.get(it))
                    .for_each(|it| println!("  {:?} {:?}", it.keys, it.owner));
                return Err(promise);
            }
        }
        Ok(())
    }
}

fn check_all(without: Option<Rule>, is_strict: bool) -> Result<(), &'static str> {
    for kind in [Kind::FailingCheck, Kind::PassingCheck, Kind::Optimistic, Kind::Pessimistic] {
        for bits in 0..8 {
            let [is_go, is_async, expires] = [1, 2, 4].map(|bit| bits & bit != 0);
            Model { without, is_go, is_async, kind, expires, is_strict }.check()?;
        }
    }
    Ok(())
}

#[test]
fn the_rules_keep_every_promise_that_tikv_makes() {
    assert_eq!(check_all(None, false), Ok(()));
    assert_eq!(check_all(None, true), Err("a failed check never commits"));
}

#[test]
fn every_rule_but_one_is_needed_for_safety() {
    for &rule in RULES {
        assert_eq!(check_all(Some(rule), false).is_ok(), rule == ForceForCollector, "{rule:?}");
    }
}
