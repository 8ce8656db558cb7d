//! Charges the requests and bytes of a connection or stream to its user.
//!
//! Input arrives before its sender is known, so where it counts depends on the latest request:
//!
//! | latest request | `seat` | input goes to |
//! |---|---|---|
//! | none, or finished | unchanged | `uncharged`, which the next request pays |
//! | from a stranger | none | `uncharged`, which limits how much is read |
//! | throttled | the user's | `request_bytes`, which decides whether the connection stays open |
//! | admitted | the user's, if there is one | that user's account |
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use troupe_actors::client::access::{Account, Exceeded, Seat};
use troupe_actors::runtime::env::Env;

/// How much of a refused body is read for a stranger, or for a user with limits.
const MAX_DISCARDED_BYTES: u64 = 128 << 10;

/// A throttled request is not charged, so one with more input than this loses its connection.
const MAX_THROTTLED_BYTES: u64 = 8 << 10;

/// A body cannot be paused, so each version string in it is charged as this much input instead.
const VERSION_COST_BYTES: usize = 1 << 10;
/// Charging does not stop a body that has begun, so a user with limits may send only this many in one.
pub(crate) const MAX_VERSION_LINES: u64 = 10_000;

/// Who pays for a connection or stream, and what is still unpaid.
pub(crate) struct Billing {
    env: Env,
    /// Counts the connection against the limits of the user who sent the latest request.
    seat: Mutex<Option<Seat>>,
    /// Bytes from a stranger, or that arrived before it was known whose request they belong to.
    uncharged: AtomicU64,
    /// Whether the latest request came from a stranger, or from a user with limits.
    is_limited: AtomicBool,
    /// Whether the latest request was over a limit. Its bytes are not charged, or a client that keeps
    /// sending would never get out of debt.
    is_throttled: AtomicBool,
    /// The input since the previous request was served. Up to date only if the latest one is throttled.
    request_bytes: AtomicU64,
    /// The lines of the latest request's body that were charged extra.
    version_lines: AtomicU64,
}

impl Billing {
    pub(super) fn new(env: Env) -> Self {
        Self {
            env,
            seat: Mutex::default(),
            uncharged: AtomicU64::new(0),
            is_limited: AtomicBool::new(false),
            is_throttled: AtomicBool::new(false),
            request_bytes: AtomicU64::new(0),
            version_lines: AtomicU64::new(0),
        }
    }

    /// Makes `account` the connection's user, and counts a request against its limits.
    pub(crate) fn admit(&self, account: Option<&Arc<Account>>) -> Result<(), Exceeded> {
        self.is_limited.store(account.is_some_and(|it| it.is_limited()), Ordering::Relaxed);
        let bytes = self.uncharged.swap(0, Ordering::Relaxed);
        self.request_bytes.store(bytes, Ordering::Relaxed);
        self.version_lines.store(0, Ordering::Relaxed);
        let mut seat = self.seat.lock();
        let is_new = seat.as_ref().map(|it| Arc::as_ptr(it.account())) != account.map(Arc::as_ptr);
        if is_new {
            *seat = None;
            *seat = account.map(Seat::take).transpose()?;
        }
        let Some(account) = account else { return Ok(()) };
        let now = self.env.now();
        let admitted = account.admit(now).inspect(|()| account.charge_bytes(bytes, now));
        self.is_throttled.store(admitted.is_err(), Ordering::Relaxed);
        admitted
    }

    /// Moves the connection to a newer version of its user, even if that has no seat left.
    pub(crate) fn follow(&self, account: &Arc<Account>) {
        if let Some(seat) =
            self.seat.lock().as_mut().filter(|seat| !Arc::ptr_eq(seat.account(), account))
        {
            *seat = Seat::force(account);
        }
    }

    pub(crate) fn leave_seat(&self) {
        *self.seat.lock() = None;
        self.uncharged.store(0, Ordering::Relaxed);
        self.version_lines.store(0, Ordering::Relaxed);
        self.is_limited.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_limited(&self) -> bool {
        self.is_limited.load(Ordering::Relaxed)
    }

    /// Returns whether the rest of a refused body is not worth reading.
    pub(crate) fn has_discarded_enough(&self) -> bool {
        self.uncharged.load(Ordering::Relaxed) > MAX_DISCARDED_BYTES && self.is_limited()
    }

    /// Charges bytes to the connection's user.
    pub(crate) fn charge(&self, bytes: usize) {
        if let Some(seat) = &*self.seat.lock()
            && !self.is_throttled.load(Ordering::Relaxed)
        {
            seat.account().charge_bytes(bytes as u64, self.env.now());
        }
    }

    /// Like [`Self::charge`], for input. If the connection `is_idle`, the input begins the next request.
    pub(crate) fn charge_input(&self, bytes: usize, is_idle: bool) {
        // Chunk framing can make a stranger's small body any size.
        let is_stranger = self.is_limited() && self.seat.lock().is_none();
        match is_idle || is_stranger {
            true => drop(self.uncharged.fetch_add(bytes as u64, Ordering::Relaxed)),
            false if self.is_throttled.load(Ordering::Relaxed) => {
                self.request_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
            }
            false => self.charge(bytes),
        }
    }

    /// Charges the `bytes` of a body that precede a version string, at which the socket has stopped.
    pub(crate) fn charge_version_line(&self, bytes: usize, is_idle: bool) {
        self.version_lines.fetch_add(u64::from(bytes < VERSION_COST_BYTES), Ordering::Relaxed);
        self.charge_input(bytes.max(VERSION_COST_BYTES), is_idle);
    }

    pub(crate) fn has_too_many_version_lines(&self) -> bool {
        self.version_lines.load(Ordering::Relaxed) > MAX_VERSION_LINES && self.is_limited()
    }

    /// Returns whether the connection may stay open after its latest request has been throttled.
    pub(crate) fn survives_throttling(&self) -> bool {
        self.seat.lock().is_some()
            && self.request_bytes.load(Ordering::Relaxed) <= MAX_THROTTLED_BYTES
    }
}

impl Drop for Billing {
    fn drop(&mut self) {
        // Charges the body of a refused request, which is read and discarded.
        self.charge(usize::try_from(self.uncharged.load(Ordering::Relaxed)).unwrap_or(usize::MAX));
    }
}
