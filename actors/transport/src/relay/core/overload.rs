//! Tells an overloaded node from bad links. Its slow probes say nothing about a link, and more of them
//! would add to the load.
use std::time::Duration;
use troupe_types::Moment;

/// A node is overloaded if over two thirds of its links are this much slower than usual.
const QUEUED: Duration = Duration::from_millis(5);
/// Fewer links do not show what is typical.
const MIN_LINKS: usize = 3;
/// Trials of this many links are no burden, so one prompt link among them rules overload out.
const FEW_LINKS: usize = 8;
/// Trials that begin in a short lull would end it.
const HOLD: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Overload {
    until: Moment,
}

impl Overload {
    /// Takes the latest delay of each link that answers, and returns whether the node is overloaded.
    pub(super) fn update(&mut self, delays: impl Iterator<Item = Duration>, now: Moment) -> bool {
        let delays = Vec::from_iter(delays);
        let slow = delays.iter().filter(|delay| **delay >= QUEUED).count();
        let needed =
            if delays.len() <= FEW_LINKS { delays.len() } else { delays.len() * 2 / 3 + 1 };
        if delays.len() >= MIN_LINKS && slow >= needed {
            self.until = now.after(HOLD);
        }
        now < self.until
    }
}
