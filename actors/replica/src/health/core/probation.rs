//! Finds a peer whose links are too bad for it to learn that it is sick, or to hand its leaders over.
use super::INTERVAL;
use std::time::Duration;

/// Probation begins after this many ticks in a row without any answer.
const SILENT_TICKS: u8 = 2;
/// It ends with this many answers in a row that are not [`LATE`].
const PROOFS: u8 = 12;
const LATE: Duration = Duration::from_millis(250);
/// A shorter probation has no consequences, so a pause that support survives stays harmless.
const GRACE_TICKS: u8 = 3;

/// Whether a peer that has fallen silent has shown since that it answers reliably.
#[derive(Debug, Default)]
pub(super) struct Probation {
    silent_ticks: u8,
    /// The ticks that the probation has lasted.
    ticks: Option<u8>,
    proofs: u8,
}

impl Probation {
    /// Returns the time in which a sound peer at this distance ends its probation.
    pub(super) fn shortest(round_trip: Duration) -> Duration {
        INTERVAL * 3 + round_trip * u32::from(PROOFS)
    }

    /// Records a tick in which the peer was asked, and the longest `delay` of its answers.
    pub(super) fn tick(&mut self, has_answered: bool, delay: Duration) {
        self.silent_ticks = if has_answered { 0 } else { self.silent_ticks.saturating_add(1) };
        let begins = (self.silent_ticks >= SILENT_TICKS).then_some(0);
        self.ticks = self.ticks.map(|ticks| ticks.saturating_add(1)).or(begins);
        if delay >= LATE || !has_answered {
            self.proofs = 0;
        }
    }

    /// Records an answer that took `delay` longer than usual.
    pub(super) fn answer(&mut self, delay: Duration) {
        self.proofs = if delay < LATE { self.proofs.saturating_add(1) } else { 0 };
        self.ticks.take_if(|_| self.proofs >= PROOFS);
    }

    pub(super) fn is_on(&self) -> bool {
        self.ticks.is_some()
    }

    pub(super) fn has_failed(&self) -> bool {
        self.ticks >= Some(GRACE_TICKS) && !planted!(NoProbation) && !planted!(SilentStoreLeads)
    }
}
