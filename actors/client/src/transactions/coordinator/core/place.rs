//! A one-shot transaction's place in line for its keys, and which keys this node has found busy.
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use troupe_types::txn::TurnRequest;
use troupe_types::txn::session::{
    DEFAULT_LOCK_WAIT_MS, OneShot, TxnIsolation, TxnMode, TxnOp, TxnSettings,
};
use troupe_types::{Key, Moment, Timestamp, to_millis};

/// Maximum number of keys that a request claims.
const MAX_KEYS: usize = 64;
/// How long an attempt polls a lock before the request gets in line. That outlasts a nearby commit.
pub const POLL_TIME: Duration = Duration::from_millis(60);
/// Maximum wait of one request for a turn. With the hold, it bounds the delay that a dead waiter causes.
const MAX_ROUND: Duration = Duration::from_millis(500);
const MIN_HOLD: Duration = Duration::from_millis(250);
const MAX_HOLD: Duration = Duration::from_secs(3);
/// A node that needs longer for a timestamp is distant, and would be overtaken during its turn.
const NEARBY: Duration = Duration::from_millis(20);
/// How long a key counts as busy after a request has lost on it or waited for it.
const BUSY_FOR: Duration = Duration::from_secs(1);
const MAX_BUSY_KEYS: usize = 256;

/// Returns whether a request waits for turns. A pessimistic one waits in the queues of its locks instead.
#[must_use]
pub fn takes_turns(settings: &TxnSettings) -> bool {
    settings.mode == TxnMode::Optimistic && settings.lock_wait_ms != Some(0)
}

/// Returns the keys on which `request` can conflict, as far as it names them.
pub fn keys(request: &OneShot) -> impl Iterator<Item = &Key> {
    let validates = request.settings.isolation == TxnIsolation::Serializable;
    let steps = request.then.iter().chain(&request.otherwise);
    let of_steps = steps.flat_map(move |op| match op {
        TxnOp::Lock { keys, .. } => &keys[..],
        TxnOp::Get { key, for_update, .. } if *for_update || validates => std::slice::from_ref(key),
        _ => op.written_key().map(std::slice::from_ref).unwrap_or_default(),
    });
    request.conditions.iter().map(|compare| &compare.key).chain(of_steps)
}

fn lock_wait(request: &OneShot) -> Duration {
    Duration::from_millis(request.settings.lock_wait_ms.unwrap_or(DEFAULT_LOCK_WAIT_MS))
}

/// Returns how long an attempt polls a lock. Repeating a large attempt costs more than polling.
#[must_use]
pub fn poll_time(request: &OneShot, is_in_line: bool) -> Duration {
    let is_large = request.then.len().max(request.otherwise.len()) > MAX_KEYS;
    if is_large && !is_in_line { lock_wait(request) } else { lock_wait(request).min(POLL_TIME) }
}

/// What a request keeps from one attempt to the next.
#[derive(Debug)]
pub struct Place {
    pub ticket: Timestamp,
    pub keys: BTreeSet<Key>,
    /// How long an attempt may take once the turn has come.
    pub hold: Duration,
    is_firm: bool,
    /// The time spent behind locks. Without a `lock_wait`, only behind those of `holder`.
    waited: Duration,
    holder: Timestamp,
}

impl Place {
    /// Creates a place in line for `keys`. Fetching the ticket took `round_trip`.
    #[must_use]
    pub fn new(ticket: Timestamp, keys: BTreeSet<Key>, round_trip: Duration) -> Self {
        Self {
            ticket,
            keys,
            hold: (4 * round_trip).clamp(MIN_HOLD, MAX_HOLD),
            is_firm: round_trip > NEARBY,
            waited: Duration::ZERO,
            holder: Timestamp::ZERO,
        }
    }

    /// Records that an attempt `took` some time and lost on `key`. The next one claims all keys of a
    /// small request, so that it does not lose on each of them in turn.
    pub fn record_loss(&mut self, request: &OneShot, key: &Key, took: Duration) {
        self.keys.extend(keys(request).take(MAX_KEYS).cloned());
        while self.keys.len() >= 2 * MAX_KEYS {
            self.keys.pop_last();
        }
        self.keys.insert(key.clone());
        self.hold = self.hold.max(2 * took).min(MAX_HOLD);
        self.is_firm = true;
    }

    /// Records a wait for a lock of `holder`, and returns how much longer the request may wait.
    pub fn record_wait(
        &mut self,
        request: &OneShot,
        holder: Timestamp,
        took: Duration,
    ) -> Duration {
        let has_changed_hands = std::mem::replace(&mut self.holder, holder) != holder;
        if has_changed_hands && request.settings.lock_wait_ms.is_none() {
            self.waited = took.min(POLL_TIME);
        } else {
            self.waited += took;
        }
        self.patience(request)
    }

    /// Records a wait behind older claims, and returns whether the request may wait any longer.
    pub fn record_line(&mut self, request: &OneShot, took: Duration) -> bool {
        if request.settings.lock_wait_ms.is_none() {
            return true;
        }
        self.waited += took;
        !self.patience(request).is_zero()
    }

    /// Returns how much longer the request may wait for locks.
    #[must_use]
    pub fn patience(&self, request: &OneShot) -> Duration {
        lock_wait(request).saturating_sub(self.waited)
    }

    /// Returns how long the request for a turn numbered `round` may wait. The first rounds are short if
    /// there are several keys, because the holder of one may be waiting for the claim on another.
    #[must_use]
    pub fn round_time(&self, round: u32) -> Duration {
        if self.keys.len() == 1 {
            MAX_ROUND
        } else {
            MAX_ROUND.min(POLL_TIME * (1 << round.min(4)))
        }
    }

    /// Builds the request for a turn on `keys`.
    #[must_use]
    pub fn request(&self, keys: Vec<Key>, wait: Duration) -> TurnRequest {
        let (wait_ms, hold_ms) = (to_millis(wait).max(1), to_millis(self.hold));
        TurnRequest { keys, ticket: self.ticket, wait_ms, hold_ms, is_firm: self.is_firm }
    }
}

/// The keys for which a request gets in line at once, because its first attempt would probably lose.
#[derive(Debug, Default)]
pub struct BusyKeys(BTreeMap<Key, Moment>);

impl BusyKeys {
    /// Notes that a request has lost on `key`, or has waited for it.
    pub fn insert(&mut self, key: &Key, now: Moment) {
        if let Some(until) = self.0.get_mut(key) {
            *until = now.after(BUSY_FOR);
            return;
        }
        self.0.retain(|_, until| *until > now);
        if self.0.len() < MAX_BUSY_KEYS {
            // The key may be a slice of a large request.
            self.0.insert(Key::copy_from_slice(key), now.after(BUSY_FOR));
        }
    }

    /// Returns the busy keys of a request that may write.
    pub fn of(&mut self, request: &OneShot, now: Moment) -> BTreeSet<Key> {
        while self.0.first_key_value().is_some_and(|(_, until)| *until <= now) {
            self.0.pop_first();
        }
        if self.0.is_empty() || request.is_read_only() {
            return BTreeSet::new();
        }
        let is_busy = |key: &&Key| self.0.get(*key).is_some_and(|until| *until > now);
        keys(request).filter(is_busy).take(MAX_KEYS).cloned().collect()
    }
}
