//! This node's lane, from which requests within a home with local timestamps take theirs.
//!
//! ```text
//!  request ─► next timestamp of the lane ─► reads ─► commit ─► reply
//!                  ▲                          │        │
//!                  └──── move above it ◄──────┴────────┘ a newer commit
//! ```
//! Such a timestamp is unique, and older than any that PD will issue. It is therefore safe for every key. But it
//! may be older than an acknowledged commit, so reads at it must use [`ReadIsolation::Current`]. ADR 38 has the rules.
//!
//! [`ReadIsolation::Current`]: troupe_types::txn::ReadIsolation::Current
mod core;
mod renew;

pub(crate) use renew::renew;

use self::core::LaneClock;
use crate::{CallOptions, ServiceError};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use troupe_runtime::env::Env;
use troupe_types::pd::lanes::LaneGrant;
use troupe_types::request::Consistency;
use troupe_types::txn::TxnError;
use troupe_types::txn::session::{OneShot, TxnMode, TxnOp};
use troupe_types::{Code, Key, KeyRange, Moment, Timestamp};

/// After this many tries in the lane, a request asks PD. Only a timestamp from there ends a race with a busy range.
pub(crate) const MAX_TRIES: u32 = 16;

/// Returns whether a request's consistency allows the lane. Only leaders look for newer commits, and a
/// linearizable read must not depend on clocks.
pub(crate) fn uses_lane(options: &CallOptions) -> bool {
    options.consistency == Consistency::Leader
}

/// The lane, if this node has one.
pub(crate) struct Lane {
    env: Env,
    /// Spares all other nodes the lock.
    is_held: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Outlives the last home, so that no timestamp is taken twice.
    clock: Option<LaneClock>,
    /// The transactional keys of the homes that use the lane.
    homes: Vec<KeyRange>,
}

/// Why a try in the lane has failed, although the request may succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Setback {
    /// There was a newer commit, which the lane has now passed.
    WasBehind,
    NeedsPd,
}

impl Lane {
    pub(crate) fn new(env: &Env) -> Self {
        Self { env: env.clone(), is_held: AtomicBool::new(false), state: Mutex::default() }
    }

    fn hold(&self, grant: LaneGrant, homes: Vec<KeyRange>) {
        let mut state = self.state.lock();
        *state = State { clock: Some(LaneClock::new(grant, state.clock, self.env.now())), homes };
        self.is_held.store(true, Ordering::Relaxed);
    }

    fn release(&self) {
        self.is_held.store(false, Ordering::Relaxed);
    }

    fn has_home(&self, is_wanted: impl Fn(&KeyRange) -> bool) -> bool {
        self.is_held() && self.state.lock().homes.iter().any(is_wanted)
    }

    pub(crate) fn is_held(&self) -> bool {
        self.is_held.load(Ordering::Relaxed)
    }

    pub(crate) fn homes(&self) -> Vec<KeyRange> {
        if self.is_held() { self.state.lock().homes.clone() } else { Vec::new() }
    }

    pub(crate) fn serves(&self, key: &Key) -> bool {
        self.has_home(|home| home.contains(key))
    }

    pub(crate) fn serves_range(&self, range: &KeyRange) -> bool {
        self.has_home(|home| home.covers(range))
    }

    /// Early locks and the lists of leases need the present, so they are left to PD.
    pub(crate) fn serves_request(&self, request: &OneShot) -> bool {
        let serves_step = |step: &TxnOp| match step {
            TxnOp::Take { .. } | TxnOp::Leased { .. } => false,
            TxnOp::Scan { range, .. } => self.serves_range(range),
            _ => step.keys().iter().all(|key| self.serves(key)),
        };
        let mut steps = request.then.iter().chain(&request.otherwise).peekable();
        self.is_held()
            && request.settings.mode == TxnMode::Optimistic
            && (steps.peek().is_some() || !request.conditions.is_empty())
            && steps.all(serves_step)
            && request.conditions.iter().all(|it| self.serves(&it.key))
    }

    /// Returns a timestamp to read at, or `None` if there is no lane or it is used up. Reads do not use it up.
    pub(crate) async fn read_ts(&self) -> Option<Timestamp> {
        let next = self.is_held().then(|| self.state.lock().clock?.peek())??;
        Some(self.when_due(next).await)
    }

    /// Like [`Self::read_ts`], but no other transaction that writes gets the same.
    pub(crate) async fn unique_ts(&self) -> Option<Timestamp> {
        let next = self.state.lock().clock.as_mut()?.take()?;
        Some(self.when_due(next).await)
    }

    async fn when_due(&self, (ts, due): (Timestamp, Moment)) -> Timestamp {
        while self.env.now() < due {
            self.env.spawner.sleep(due.since(self.env.now())).await;
        }
        ts
    }

    /// Moves above `ts`, which PD has issued or at which something has committed.
    pub(crate) fn observe(&self, ts: Timestamp) {
        if self.is_held()
            && let Some(clock) = &mut self.state.lock().clock
        {
            clock.observe(ts, self.env.now());
        }
    }

    /// Returns whether the age of the lane's timestamp has caused `error`.
    pub(crate) fn learn(&self, error: &ServiceError) -> Option<Setback> {
        match (error.code, error.txn.as_deref()) {
            (Code::WriteConflict, Some(TxnError::WriteConflict { conflict_commit_ts, .. })) => {
                self.observe(*conflict_commit_ts);
                Some(Setback::WasBehind)
            }
            (Code::SnapshotGone | Code::PdUnavailable, _) => Some(Setback::NeedsPd),
            _ => None,
        }
    }

    /// Runs `read` at the lane's timestamps until one is new enough. Returns `None` if it needs one from PD.
    pub(crate) async fn read<T, F: Future<Output = Result<T, ServiceError>>>(
        &self,
        read: impl Fn(Timestamp) -> F,
    ) -> Result<Option<T>, ServiceError> {
        for _ in 0..MAX_TRIES {
            let Some(ts) = self.read_ts().await else { break };
            let error = match read(ts).await {
                Ok(found) => return Ok(Some(found)),
                Err(error) => error,
            };
            if self.learn(&error).ok_or(error)? == Setback::NeedsPd {
                break;
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests;
