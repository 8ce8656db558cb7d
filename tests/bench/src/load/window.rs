//! The phases of a load, and the window in which it is measured.
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

/// The phases of a load, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Phase {
    /// Clients are connecting.
    Connecting,
    /// Requests run but are not measured.
    WarmUp,
    /// Responses are measured.
    Measuring,
    /// An open loop releases no new requests but completes those already due.
    Draining,
    /// Clients exit.
    Stopped,
}

/// The current phase, and the start and end of the measurement.
#[derive(Debug)]
pub struct Window {
    phase: AtomicU8,
    from: AtomicU64,
    until: AtomicU64,
}

impl Default for Window {
    fn default() -> Self {
        let phase = AtomicU8::new(Phase::Connecting as u8);
        Self { phase, from: AtomicU64::new(u64::MAX), until: AtomicU64::new(u64::MAX) }
    }
}

impl Window {
    /// Returns the current phase.
    #[must_use]
    pub fn phase(&self) -> Phase {
        let phases = [Phase::Connecting, Phase::WarmUp, Phase::Measuring, Phase::Draining];
        let phase = self.phase.load(Ordering::Acquire);
        phases.into_iter().find(|known| *known as u8 == phase).unwrap_or(Phase::Stopped)
    }

    /// Enters a phase.
    pub fn set(&self, phase: Phase) {
        self.phase.store(phase as u8, Ordering::Release);
    }

    /// Starts measuring at `now`.
    pub fn open(&self, now: u64) {
        self.from.store(now, Ordering::Release);
        self.set(Phase::Measuring);
    }

    /// Stops measuring at `now`.
    pub fn close(&self, now: u64) {
        self.until.store(now, Ordering::Release);
        self.set(Phase::Draining);
    }

    /// Returns whether a request due at `time` falls within the window.
    #[must_use]
    pub fn contains(&self, time: u64) -> bool {
        self.from.load(Ordering::Acquire) <= time && time < self.until.load(Ordering::Acquire)
    }
}
