//! Decides when a gateway's next bulk write may begin.
//!
//! Each Store names a [`Share`] of time. At a share of 100, a write that took 50 ms is followed by a pause
//! of 450 ms. Time, unlike bytes, needs no tuning for the machine or the kind of rows.
use std::collections::BTreeMap;
use std::time::Duration;
use troupe_types::bulk::{Pace, Share};
use troupe_types::{Moment, Peer, PeerRole, StoreId};

/// Level 0 can fill up within a second.
const REFRESH: Duration = Duration::from_millis(100);
/// A report is forgotten after this long, and a silent Store is left alone for as long.
const EXPIRY: Duration = Duration::from_secs(3);
/// A write may have been slow because of an election, which is no reason to pause for minutes.
const MAX_PAUSE: Duration = Duration::from_secs(5);
/// The part of a call's time that is kept for its writes.
const RESERVE: Duration = Duration::from_secs(10);
/// Other clients wait while a piece crosses a link, is synced to the log or is ingested.
const PACED_BYTES: usize = 1 << 20;

/// Returns how long a write waits for its turn if its call has `left`. A call that timed out would be
/// repeated, which only adds load.
pub(crate) fn patience(left: Duration) -> Duration {
    (left.saturating_sub(RESERVE) / 2).max(left / 16)
}

/// Returns how much a turn may write. Pauses only make delays rarer; smaller writes make them shorter.
pub(crate) fn turn_bytes(pace: Pace) -> usize {
    if pace == Pace::FULL { usize::MAX } else { PACED_BYTES }
}

#[derive(Debug)]
struct Report {
    pace: Pace,
    at: Moment,
    ask_at: Moment,
}

/// The Stores' recent reports, and the gateway's turns.
#[derive(Debug, Default)]
pub(crate) struct Pacer {
    reports: BTreeMap<StoreId, Report>,
    running: u32,
    /// When the last turn ended, and how long it took.
    last: Option<(Moment, Duration)>,
}

impl Pacer {
    /// Returns the Stores of `peers` that the caller must ask for their pace.
    pub(crate) fn take_due(&mut self, now: Moment, peers: &[Peer]) -> Vec<StoreId> {
        self.reports.retain(|_, it| now.since(it.at) < EXPIRY);
        let mut due = Vec::new();
        for peer in peers {
            // Other writes must not rush ahead while the first waits for the answer.
            let pace = Pace { engine: Share::SERIAL, ..Pace::FULL };
            let report =
                self.reports.entry(peer.store).or_insert(Report { pace, at: now, ask_at: now });
            if report.ask_at <= now {
                report.ask_at = now.after(EXPIRY);
                due.push(peer.store);
            }
        }
        due
    }

    /// Records a Store's answer. A silent Store sets no limit; Raft notices if it is needed.
    pub(crate) fn heard(&mut self, now: Moment, store: StoreId, pace: Option<Pace>) {
        let ask_at = now.after(if pace.is_some() { REFRESH } else { EXPIRY });
        self.reports.insert(store, Report { pace: pace.unwrap_or(Pace::FULL), at: now, ask_at });
    }

    /// Returns the pace for a Region. Only the engines of its leader and its fastest majority count, but
    /// the clients of every node do.
    pub(crate) fn pace(&self, peers: &[Peer], leader: Option<Peer>) -> Pace {
        let engine = |peer: &Peer| {
            self.reports.get(&peer.store).map_or(Share::UNLIMITED, |it| it.pace.engine)
        };
        let mut voters =
            Vec::from_iter(peers.iter().filter(|it| it.role != PeerRole::Learner).map(engine));
        voters.sort_unstable();
        let majority = voters.get(voters.len().saturating_sub(1) / 2).copied();
        Pace {
            engine: leader.iter().map(engine).chain(majority).fold(Share::UNLIMITED, Share::min),
            clients: self
                .reports
                .values()
                .map(|it| it.pace.clients)
                .fold(Share::UNLIMITED, Share::min),
        }
    }

    /// Begins a turn if `share` allows one now.
    pub(crate) fn try_begin(&mut self, now: Moment, share: Share) -> bool {
        let has_paused = |(ended, took): (Moment, Duration)| {
            now.since(ended) >= MAX_PAUSE.min(took * (Share::SERIAL.0 - share.0) / share.0)
        };
        let may_begin = if share >= Share::SERIAL {
            share >= Share::UNLIMITED || self.running < share.0 / Share::SERIAL.0
        } else {
            share > Share::NONE && self.running == 0 && self.last.is_none_or(has_paused)
        };
        self.running += u32::from(may_begin);
        may_begin
    }

    /// Ends a turn.
    pub(crate) fn end(&mut self, began: Moment, now: Moment) {
        self.running -= 1;
        self.last = Some((now, now.since(began)));
    }
}

#[cfg(test)]
mod tests;
