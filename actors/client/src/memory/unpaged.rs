//! Memory for responses whose size the node cannot choose. TiKV's clients take a short page for the
//! end of a Region, so such a response grows until it is complete, even beyond the whole limit.
//!
//! If several grew together until the limit was full, none could finish. So they grow freely only
//! while half of the limit is unused. After that they queue for the *turn*. Its holder no longer
//! counts towards the limit and never waits for memory, so it finishes and passes the turn on.
//! The next holder starts once the responses that are still being sent fit in the limit.
//! A node therefore holds at most its limit and one response.
use super::{MAX_WAITER_BYTES, MemoryShare, POLL_INTERVAL};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use troupe_runtime::env::Env;
use troupe_types::Moment;

/// A response may be this many times as large as the limit. By default, that is four whole Regions.
const MAX_RESPONSE_FACTOR: u64 = 4;
/// A response of up to this part of the limit may use a further quarter, so that a get of a large
/// value does not queue behind long queries.
const MODEST_DIVISOR: u64 = 16;
/// Protocol Buffers cannot encode a larger message.
const MAX_MESSAGE_BYTES: u64 = i32::MAX as u64;

impl MemoryShare {
    /// Marks the share as that of a response that cannot be paged, and returns the maximum size of
    /// that response. Does nothing for a user with limits, who could otherwise keep the turn from all others.
    pub fn allow_unpaged(&self) -> Option<u64> {
        (!self.is_limited()).then(|| {
            self.is_unpaged.store(true, Ordering::Relaxed);
            self.limit.max.saturating_mul(MAX_RESPONSE_FACTOR).min(MAX_MESSAGE_BYTES)
        })
    }

    /// Returns whether others may be waiting for this share to be dropped. Its request must then
    /// not wait for anything that they hold.
    #[must_use]
    pub fn has_turn(&self) -> bool {
        self.turn.get().is_some()
    }

    pub(super) fn is_unpaged(&self) -> bool {
        self.is_unpaged.load(Ordering::Relaxed)
    }

    /// Returns the total that all shares may reach when this one grows to `bytes`.
    pub(super) fn ceiling(&self, bytes: u64) -> u64 {
        let max = self.limit.max;
        if !self.is_unpaged() || bytes <= MAX_WAITER_BYTES {
            max
        } else if bytes <= max / MODEST_DIVISOR {
            max - max / 4
        } else {
            max / 2
        }
    }

    /// Waits until `bytes` fit, or the share has the turn.
    pub(super) async fn wait_for_room_or_turn(
        self: &Arc<Self>,
        bytes: u64,
        env: &Env,
        deadline: Moment,
    ) -> Result<(), String> {
        let (_waiting, limit) = (self.begin_wait(), &self.limit);
        let is_overfull = || {
            let held = limit.held.lock();
            held.all - held.waiting > limit.max
        };
        let mut turn = pin!(async {
            let turn = limit.turn.clone().lock_owned().await;
            while is_overfull() {
                env.spawner.sleep(POLL_INTERVAL).await;
            }
            turn
        });
        while !self.fits(bytes) {
            if env.now() >= deadline {
                return Err(limit.full());
            }
            if let Some(turn) = env.timeout(POLL_INTERVAL, &mut turn).await {
                self.set(0, u64::MAX);
                self.turn.get_or_init(|| turn);
            }
        }
        Ok(())
    }
}
