//! A Store's view of dropped ranges, in which it rejects reads from before the drop.
//!
//! A drop leaves nothing in its Regions that tells when it happened; only PD knows. But PD records a drop
//! before any row vanishes, and the Store knows each moment at which its own rows can vanish:
//!
//! ```text
//! the Store starts ────────────────┐
//! a replica applies a drop ────────┼─► the range is in doubt ─► PD lists its drops ─► reads are served again,
//! a replica gets all its data anew ┘   (reads wait)                                   unless they precede one
//! ```
//! A range is put in doubt before its rows change, and a read is checked after it has taken its snapshot.
//! So no read misses a drop, and a drop need not wait for any Store, or find it alive.
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use troupe_runtime::env::Env;
use troupe_transport::node::{PdCaller, SharedDirectory};
use troupe_types::pd::drops::{DropMark, DropReply, DropRequest, DroppedKeys, droppable};
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::version::Feature;
use troupe_types::{KeyRange, RangeSet, Timestamp};

const PD_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// PD has yet to say whether some of the keys were dropped.
#[derive(Debug, PartialEq, Eq)]
pub struct InDoubt;

/// What a Store knows of the drops that have affected it.
#[derive(Debug, Default)]
pub struct DroppedRanges {
    /// Reads at or above this timestamp need no check.
    intact_from: AtomicU64,
    state: RwLock<State>,
    doubted: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// False while PD may be too old to answer. Doubts then hold up no read.
    is_enforced: bool,
    /// The doubts that the question on its way to PD will settle.
    asked: RangeSet,
    unasked: RangeSet,
    /// By the timestamp at which the drop began.
    gone: BTreeMap<Timestamp, RangeSet>,
}

impl DroppedRanges {
    /// Starts out in doubt about everything. Pass whether the cluster is known to allow [`Feature::DropTimes`].
    #[must_use]
    pub fn unknown(is_enforced: bool) -> Self {
        let this = Self::default();
        this.change(|state| {
            *state =
                State { is_enforced, unasked: RangeSet::new([droppable()]), ..State::default() }
        });
        this
    }

    /// Must be called before rows in `range` vanish or are replaced.
    pub fn doubt(&self, range: &KeyRange) {
        let Some(range) = range.intersect(&droppable()) else { return };
        self.change(|state| add(&mut state.unasked, &RangeSet::new([range])));
        self.doubted.notify_one();
    }

    /// Forgets the drops that only reads below `safe_point` would miss.
    pub fn forget_below(&self, safe_point: Timestamp) {
        self.change(|state| state.gone = state.gone.split_off(&safe_point));
    }

    /// Returns whether a read at `ts` needs [`Self::missing`]. Cheap.
    #[must_use]
    pub fn may_affect(&self, ts: Timestamp) -> bool {
        ts.get() < self.intact_from.load(Ordering::SeqCst)
    }

    /// Returns what drops have taken from a read of `ranges` at `ts`, or `None` if they are intact.
    pub fn missing(
        &self,
        ts: Timestamp,
        ranges: &RangeSet,
    ) -> Result<Option<DroppedKeys>, InDoubt> {
        let state = self.state.read();
        let is_read = |set: &RangeSet| !ranges.intersect(set).is_empty();
        if state.is_enforced && (is_read(&state.asked) || is_read(&state.unasked)) {
            return Err(InDoubt);
        }
        let later = state.gone.iter().rev().take_while(|(began, _)| ts < **began);
        let found = Vec::from_iter(later.filter(|(_, set)| is_read(set)));
        let keys = RangeSet::new(found.iter().flat_map(|(_, set)| set.iter().cloned()));
        Ok(found.first().map(|(at, _)| DroppedKeys { keys, at: **at }))
    }

    /// Asks PD about every doubt. Never returns.
    pub async fn follow(&self, env: &Env, pd: &dyn PdCaller, directory: &SharedDirectory) {
        loop {
            let Some(within) = self.next_question() else {
                self.doubted.notified().await;
                continue;
            };
            let request = PdRequest::Drops(Box::new(DropRequest::Marks { within }));
            if directory.allows(Feature::DropTimes)
                && let Ok(PdReply::Drops(DropReply::Marks(marks))) =
                    pd.call(request, env.now().after(PD_TIMEOUT)).await
            {
                self.learn(marks);
            } else {
                env.spawner.sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Returns a range that covers all doubts, if there are any.
    fn next_question(&self) -> Option<KeyRange> {
        self.change(|state| {
            add(&mut state.asked, &std::mem::take(&mut state.unasked));
            state.asked.hull_from(&droppable().start)
        })
    }

    /// Takes only what was in doubt from each mark, because PD may have widened it.
    fn learn(&self, marks: Vec<DropMark>) {
        self.change(|state| {
            let asked = std::mem::take(&mut state.asked);
            for DropMark { id, range, .. } in marks {
                let gone = asked.intersect(&RangeSet::new([range]));
                if !gone.is_empty() {
                    add(state.gone.entry(id).or_default(), &gone);
                }
            }
            state.is_enforced = true;
        });
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.write();
        let result = change(&mut state);
        let has_doubts = state.is_enforced && !(state.asked.is_empty() && state.unasked.is_empty());
        let newest = state.gone.last_key_value().map_or(Timestamp::ZERO, |(began, _)| *began);
        let intact_from = if has_doubts { Timestamp::MAX } else { newest };
        self.intact_from.store(intact_from.get(), Ordering::SeqCst);
        result
    }
}

fn add(set: &mut RangeSet, more: &RangeSet) {
    *set = RangeSet::new(set.iter().chain(more.iter()).cloned());
}

#[cfg(test)]
mod tests;
