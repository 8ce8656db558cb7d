//! The memory budget shared by a node's requests.
//!
//! Each request has one share, which counts the memory it currently holds: its body, the rows it
//! reads and its response. A share of up to [`SMALL`] bytes always fits, so large requests cannot
//! starve small ones. Open transactions are long-lived, so they use [`MemoryLimit::strict`].
//! The requests of a user with limits may together hold about a quarter of the budget.
//!
//! # Waiting
//! A request may wait for memory while holding some. Waiters cannot deadlock: a waiter is rejected
//! as soon as it would not fit alongside the memory held by the other waiters. It therefore waits
//! only for running requests, which finish on their own. Any waiter that fits may proceed, but
//! after a second a waiter joins a queue that other waiters cannot overtake. Small requests are
//! thus not stuck behind a large one, and the large one still gets its turn.
//!
//! A lock may be held for a minute, so a request may wait for a lock, or in a transaction's queue,
//! only if all waiters together hold at most a quarter of the limit. The rest is left for requests
//! that can make progress.
//!
//! A node that is short of memory [allows](MemoryLimit::allow) less than the limit. A share that is
//! nearly alone may still have all of it, so that no legal request is too large.
//!
//! Responses that cannot be paged wait by the rules in `memory/unpaged.rs`.
use parking_lot::Mutex;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::{Notify, OwnedMutexGuard};
use troupe_runtime::env::Env;
use troupe_types::Moment;

mod unpaged;

#[cfg(test)]
mod tests;

/// A share of up to this size always fits.
pub const SMALL: u64 = 64 << 10;
/// The largest share that may wait for more memory. Others may be waiting for a larger one.
const MAX_WAITER_BYTES: u64 = 1 << 20;
/// How long a share waits before slow clients are disconnected to free memory for it.
const GRACE_PERIOD: Duration = Duration::from_secs(1);
/// A request may wait for a lock only if all waiters hold at most the limit divided by this.
const LOCK_WAIT_DIVISOR: u64 = 4;
/// How often a waiting share checks whether memory can be freed.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A user's request may not grow once the user's other requests hold the limit divided by this.
const USER_DIVISOR: u64 = 4;
/// A share is nearly alone if the others hold at most the limit divided by this.
const ALONE_DIVISOR: u64 = 16;

type MakeRoom = Box<dyn Fn() -> bool + Send + Sync>;

/// Bytes held by shares.
#[derive(Clone, Copy, Debug, Default)]
struct Held {
    all: u64,
    /// The part of `all` held by waiting requests.
    waiting: u64,
    /// The part of `all` in shares above [`MAX_WAITER_BYTES`].
    large: u64,
}

/// A limit on the combined size of a set of shares, in bytes.
pub struct MemoryLimit {
    max: u64,
    /// See [`MemoryLimit::allow`].
    allowed: AtomicU64,
    /// A share of up to this size always fits.
    small: u64,
    /// The setting that `max` comes from.
    setting: &'static str,
    held: Mutex<Held>,
    requests: AtomicU64,
    make_room: OnceLock<MakeRoom>,
    /// The queue of long waiters. The lock holder is at its head and blocks all other waiters.
    line: tokio::sync::Mutex<()>,
    /// Signalled when memory is released: one for the head of the queue, one for other waiters.
    returned: [Notify; 2],
    /// Counts the requests waiting for memory; each holds a clone.
    waiters: Arc<()>,
    /// Held by the one response that may exceed the limit.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl MemoryLimit {
    /// Creates a limit of `max` bytes. `setting` names the limit in errors.
    #[must_use]
    pub fn new(max: u64, setting: &'static str) -> Arc<Self> {
        Self::with(SMALL, max, setting)
    }

    /// Like [`MemoryLimit::new`], but without the exemption for small shares.
    #[must_use]
    pub fn strict(max: u64, setting: &'static str) -> Arc<Self> {
        Self::with(0, max, setting)
    }

    fn with(small: u64, max: u64, setting: &'static str) -> Arc<Self> {
        Arc::new(Self {
            max,
            allowed: AtomicU64::new(max),
            small,
            setting,
            held: Mutex::default(),
            requests: AtomicU64::new(0),
            make_room: OnceLock::new(),
            line: tokio::sync::Mutex::default(),
            returned: Default::default(),
            waiters: Arc::default(),
            turn: Arc::default(),
        })
    }

    /// Sets the callback that frees memory when a share does not fit. It is called repeatedly until
    /// the share fits or it returns false.
    pub fn when_full(&self, make_room: impl Fn() -> bool + Send + Sync + 'static) {
        // The first callback wins; a node has only one gateway.
        let _ = self.make_room.set(Box::new(make_room));
    }

    /// Lowers the limit to `bytes`, or restores it. Shares keep what they hold.
    pub fn allow(&self, bytes: u64) {
        self.allowed.store(bytes, Ordering::Relaxed);
    }

    /// Returns whether a share of `bytes` fits beside `others`, if all may reach `max`.
    fn has_room(&self, bytes: u64, others: u64, max: u64) -> bool {
        let (total, allowed) = (others.saturating_add(bytes), self.allowed.load(Ordering::Relaxed));
        total <= max && (total <= allowed || others <= self.max / ALONE_DIVISOR)
    }

    /// Creates a share for a request, which counts as in progress until the share is dropped.
    #[must_use]
    pub fn request(self: &Arc<Self>) -> Arc<MemoryShare> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.new_share(Holder::Request)
    }

    /// Creates a share that does not count as a request.
    #[must_use]
    pub fn share(self: &Arc<Self>) -> Arc<MemoryShare> {
        self.new_share(Holder::Other)
    }

    /// Creates a share that always fits, for internal work that limits itself and must not stall.
    #[must_use]
    pub fn own_share(self: &Arc<Self>) -> Arc<MemoryShare> {
        self.new_share(Holder::Node)
    }

    fn new_share(self: &Arc<Self>, holder: Holder) -> Arc<MemoryShare> {
        let (limit, bytes, waits) = (self.clone(), AtomicU64::new(0), AtomicU64::new(0));
        Arc::new(MemoryShare {
            limit,
            bytes,
            waits,
            holder,
            is_request: AtomicBool::new(holder == Holder::Request),
            user: OnceLock::new(),
            revoked: Notify::new(),
            dependent: Mutex::default(),
            is_unpaged: AtomicBool::new(false),
            turn: OnceLock::new(),
        })
    }

    /// Returns the number of requests in progress.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    /// Returns the total size of all shares.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.held.lock().all
    }

    /// Like [`Self::bytes`], but large shares count only up to the limit. They exceed it only in
    /// turns, so that excess is bounded and no reason to refuse small requests.
    #[must_use]
    pub fn bytes_without_large_excess(&self) -> u64 {
        let held = self.held.lock();
        held.all - held.large.saturating_sub(self.max)
    }

    fn full(&self) -> String {
        let Self { max, setting, .. } = self;
        if self.allowed.load(Ordering::Relaxed) < *max {
            return "the node is short of memory (node.memory); try again later".to_owned();
        }
        format!("the node has reached its limit of {max} bytes ({setting}); try again later")
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Holder {
    Request,
    Node,
    Other,
}

/// One request's part of a [`MemoryLimit`]. Released on drop.
pub struct MemoryShare {
    limit: Arc<MemoryLimit>,
    /// Changes only while `limit.held` is locked.
    bytes: AtomicU64,
    /// Number of live [`Waiting`] guards. Changes only while `limit.held` is locked.
    waits: AtomicU64,
    holder: Holder,
    /// Whether it counts as a request in progress.
    is_request: AtomicBool,
    /// The total of all shares of the same user, if that is limited.
    user: OnceLock<Arc<AtomicU64>>,
    revoked: Notify,
    dependent: Mutex<Weak<Self>>,
    is_unpaged: AtomicBool,
    /// Once this is set, any size fits and `bytes` stays 0.
    turn: OnceLock<OwnedMutexGuard<()>>,
}

impl MemoryShare {
    /// Returns the current size of the share.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Stops counting the share as a request in progress, for a stream that has a limit of its own.
    pub fn end_request(&self) {
        if self.is_request.swap(false, Ordering::Relaxed) {
            self.limit.requests.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Counts this share, which must be empty, towards a user's `total`.
    pub(super) fn count_towards(&self, total: Arc<AtomicU64>) {
        assert_eq!(self.bytes(), 0);
        let _ = self.user.set(total);
    }

    /// Creates an empty share of the same limit, for the same user.
    #[must_use]
    pub fn sibling(&self) -> Arc<Self> {
        let share = self.limit.share();
        self.user.get().inspect(|total| share.count_towards(Arc::clone(total)));
        share
    }

    /// Creates a sibling that is revoked together with this share. Only the latest one is.
    #[must_use]
    pub fn dependent(&self) -> Arc<Self> {
        let share = self.sibling();
        *self.dependent.lock() = Arc::downgrade(&share);
        share
    }

    /// Returns whether the share belongs to a user with limits.
    pub(crate) fn is_limited(&self) -> bool {
        self.user.get().is_some()
    }

    /// Returns whether the user's other requests leave room for this one to grow to `bytes`.
    fn is_fair(&self, bytes: u64) -> bool {
        let own = self.bytes();
        self.user.get().is_none_or(|total| {
            bytes <= own.max(self.limit.small)
                || total.load(Ordering::Relaxed).saturating_sub(own)
                    <= self.limit.max / USER_DIVISOR
        })
    }

    /// Called before waiting or evicting anyone, neither of which would help.
    fn check_fair(&self, bytes: u64) -> Result<(), String> {
        if self.is_fair(bytes) {
            return Ok(());
        }
        let MemoryLimit { max, setting, .. } = &*self.limit;
        Err(format!(
            "this user's requests hold a quarter of {max} bytes ({setting}); try again later"
        ))
    }

    /// Sets the size of the share to `bytes`.
    ///
    /// # Errors
    /// Fails if the new size does not fit, leaving the share unchanged.
    pub fn resize(&self, bytes: u64) -> Result<(), String> {
        self.check_fair(bytes)?;
        self.evict_for(bytes)
    }

    /// Sets the size to `bytes`, disconnecting slow clients until that fits.
    fn evict_for(&self, bytes: u64) -> Result<(), String> {
        while !self.set(bytes, self.limit.max) {
            if !self.limit.make_room.get().is_some_and(|make_room| make_room()) {
                return Err(self.limit.full());
            }
        }
        Ok(())
    }

    /// Grows the share to at least `bytes`. Fails like [`MemoryShare::resize`].
    pub fn grow(&self, bytes: u64) -> Result<(), String> {
        self.resize(bytes.max(self.bytes()))
    }

    /// Grows the share to at least `bytes` if that fits and no request is waiting for memory. Never
    /// disconnects a client.
    #[must_use]
    pub fn try_grow(&self, bytes: u64) -> bool {
        Arc::strong_count(&self.limit.waiters) == 1 && self.fits(bytes)
    }

    /// Grows the share to at least `bytes` if that fits.
    fn fits(&self, bytes: u64) -> bool {
        self.is_fair(bytes) && self.set(bytes.max(self.bytes()), self.ceiling(bytes))
    }

    /// Sets the size to `bytes` even if it exceeds the limit, for data that is already in memory.
    pub fn hold(&self, bytes: u64) {
        if self.evict_for(bytes).is_err() {
            self.set(bytes, u64::MAX);
        }
    }

    /// Grows the share to at least `bytes`, waiting for memory until `deadline`. A share that is
    /// already large does not wait, because other requests may be waiting for its memory. Neither does
    /// a share from [`MemoryLimit::own_share`]. After [`MemoryShare::allow_unpaged`], any size may wait.
    ///
    /// # Errors
    /// Fails if the memory is not available in time, or is held by other waiters. Fails at once if the
    /// user holds too much, because a waiting request keeps its connection.
    pub async fn wait_for(
        self: &Arc<Self>,
        bytes: u64,
        env: &Env,
        deadline: Moment,
    ) -> Result<(), String> {
        if (self.is_unpaged() || bytes <= self.limit.small) && self.fits(bytes) {
            return Ok(());
        }
        if self.is_unpaged() {
            return Box::pin(self.wait_for_room_or_turn(bytes, env, deadline)).await;
        }
        if self.bytes() > MAX_WAITER_BYTES || self.holder == Holder::Node {
            return self.grow(bytes);
        }
        let (_waiter, _waiting) = (self.limit.waiters.clone(), self.begin_wait());
        let room = env.within(deadline, self.room(bytes, env)).await;
        room.unwrap_or_else(|| Err(self.limit.full()))
    }

    async fn room(&self, bytes: u64, env: &Env) -> Result<(), String> {
        let [for_first, for_others] = &self.limit.returned;
        let grace_until = env.now().after(GRACE_PERIOD);
        while env.now() < grace_until {
            if self.limit.line.try_lock().is_ok() && self.fits(bytes) {
                // There may be enough for the next waiter too.
                for_others.notify_one();
                return Ok(());
            }
            self.wait_for_release(bytes, for_others, env).await?;
        }
        let _first = self.limit.line.lock().await;
        while !self.fits(bytes) {
            self.check_fair(bytes)?;
            // Disconnect one client at a time, since memory may be released anyway.
            let _ = self.limit.make_room.get().is_some_and(|make_room| make_room());
            self.wait_for_release(bytes, for_first, env).await?;
        }
        Ok(())
    }

    /// Waits until memory is released or the poll interval elapses.
    ///
    /// # Errors
    /// Fails if `bytes` would not fit even after every running request has finished.
    async fn wait_for_release(
        &self,
        bytes: u64,
        returned: &Notify,
        env: &Env,
    ) -> Result<(), String> {
        self.check_fair(bytes)?;
        let by_others = self.limit.held.lock().waiting.saturating_sub(self.bytes());
        if !self.limit.has_room(bytes, by_others, self.limit.max) {
            return Err(self.limit.full());
        }
        env.timeout(POLL_INTERVAL, returned.notified()).await;
        Ok(())
    }

    /// Marks the request as waiting for a lock until the guard is dropped.
    ///
    /// # Errors
    /// Fails if waiters would hold too much memory. Small shares are exempt. So are responses that
    /// cannot be paged, because every retry would be as large at the same lock.
    pub fn wait_for_lock(self: &Arc<Self>) -> Result<Waiting, String> {
        let (waiting, limit) = (self.begin_wait(), &self.limit);
        let is_exempt = self.bytes() <= SMALL || self.holder == Holder::Node || self.is_unpaged();
        if is_exempt || limit.held.lock().waiting <= limit.max / LOCK_WAIT_DIVISOR {
            return Ok(waiting);
        }
        let MemoryLimit { max, setting, .. } = &**limit;
        Err(format!(
            "requests waiting for locks hold a quarter of {max} bytes ({setting}); try again later"
        ))
    }

    /// Marks the request as waiting until the guard is dropped.
    fn begin_wait(self: &Arc<Self>) -> Waiting {
        let mut held = self.limit.held.lock();
        if self.waits.fetch_add(1, Ordering::Relaxed) == 0 {
            held.waiting += self.bytes();
        }
        drop(held);
        Waiting(self.clone())
    }

    /// Releases the whole share and signals its holder to stop.
    pub fn revoke(&self) {
        self.hold(0);
        self.revoked.notify_one();
        self.dependent.lock().upgrade().inspect(|dependent| dependent.revoke());
    }

    /// Returns a guard for the part of the share above `before` bytes.
    #[must_use]
    pub fn beyond(self: &Arc<Self>, before: u64) -> PartOfShare {
        PartOfShare { share: self.clone(), bytes: self.bytes().saturating_sub(before) }
    }

    /// Waits until the share is revoked.
    pub async fn revoked(&self) {
        self.revoked.notified().await;
    }

    /// Sets the size to `bytes` if the total stays within `max`, or that is `u64::MAX`. Shrinking always succeeds.
    fn set(&self, bytes: u64, max: u64) -> bool {
        if self.has_turn() {
            return true;
        }
        let mut held = self.limit.held.lock();
        let before = self.bytes();
        let is_exempt = max == u64::MAX || self.holder == Holder::Node;
        let grows = bytes > before.max(self.limit.small);
        if grows && !is_exempt && !self.limit.has_room(bytes, held.all - before, max) {
            return false;
        }
        held.all = held.all - before + bytes;
        let if_large = |bytes: u64| if bytes > MAX_WAITER_BYTES { bytes } else { 0 };
        held.large = held.large - if_large(before) + if_large(bytes);
        if self.waits.load(Ordering::Relaxed) > 0 {
            held.waiting = held.waiting - before + bytes;
        }
        if let Some(total) = self.user.get() {
            total.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
        }
        self.bytes.store(bytes, Ordering::Relaxed);
        drop(held);
        if bytes < before {
            self.limit.returned.iter().for_each(Notify::notify_one);
        }
        true
    }
}

/// Part of a share, for data that may be freed before the rest. Released on drop.
#[derive(Debug)]
pub struct PartOfShare {
    share: Arc<MemoryShare>,
    bytes: u64,
}

impl PartOfShare {
    /// Leaves the bytes in the share instead of releasing them.
    pub fn keep(mut self) {
        self.bytes = 0;
    }
}

impl Drop for PartOfShare {
    fn drop(&mut self) {
        self.share.hold(self.share.bytes().saturating_sub(self.bytes));
    }
}

/// A guard that counts a share as held by a waiting request.
#[derive(Debug)]
pub struct Waiting(Arc<MemoryShare>);

impl Drop for Waiting {
    fn drop(&mut self) {
        let mut held = self.0.limit.held.lock();
        if self.0.waits.fetch_sub(1, Ordering::Relaxed) == 1 {
            held.waiting -= self.0.bytes();
        }
    }
}

impl fmt::Debug for MemoryShare {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MemoryShare").field(&self.bytes()).finish()
    }
}

impl Drop for MemoryShare {
    fn drop(&mut self) {
        self.set(0, u64::MAX);
        self.end_request();
    }
}
