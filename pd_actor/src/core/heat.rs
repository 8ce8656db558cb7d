//! The recent history of load over the key space. It lives in the leader's memory.
use super::Turn;
use super::routes::Routes;
use bytes::Bytes;
use std::collections::VecDeque;
use std::time::Duration;
use troupe_types::pd::schedule::HeatColumn;
use troupe_types::{Key, KeyRange, Moment, SYSTEM_REGION};

/// Number of ticks between columns.
const COLUMN_TICKS: u32 = 10;
/// An hour, with the default tick.
const COLUMNS_KEPT: usize = 360;
pub(super) const REGIONS_PER_COLUMN: usize = 128;
const COLUMNS_PER_REPLY: usize = 60;
const MAX_KEY_BYTES: usize = 48;

/// Periodic samples of the busiest Regions.
#[derive(Debug, Default)]
pub struct Heat {
    /// Oldest first, with the time at which each was taken.
    columns: VecDeque<(Moment, HeatColumn)>,
}

fn truncated(key: &Key) -> Key {
    Bytes::copy_from_slice(&key[..key.len().min(MAX_KEY_BYTES)])
}

impl Heat {
    /// Takes a sample if one is due.
    pub fn on_tick(&mut self, routes: &Routes, tick: Duration, turn: &Turn<'_>) {
        if self.columns.back().is_some_and(|(at, _)| turn.now.since(*at) < tick * COLUMN_TICKS) {
            return;
        }
        let busiest = routes.busy().iter().rev().filter(|(_, id)| *id != SYSTEM_REGION);
        let cells = busiest.take(REGIONS_PER_COLUMN).filter_map(|(_, id)| {
            let route = routes.get(*id)?;
            let range = &route.region.range;
            Some((
                KeyRange { start: truncated(&range.start), end: truncated(&range.end) },
                route.load,
            ))
        });
        if self.columns.len() == COLUMNS_KEPT {
            self.columns.pop_front();
        }
        self.columns.push_back((turn.now, HeatColumn { at: turn.unix, cells: cells.collect() }));
    }

    /// Returns evenly spaced columns from the last `period`, ending with the newest.
    #[must_use]
    pub fn columns(&self, period: Duration, now: Moment) -> Vec<HeatColumn> {
        let recent = || self.columns.iter().rev().take_while(|(at, _)| now.since(*at) <= period);
        let step = recent().count().div_ceil(COLUMNS_PER_REPLY).max(1);
        let mut columns: Vec<_> = recent().step_by(step).map(|(_, it)| it.clone()).collect();
        columns.reverse();
        columns
    }
}
