//! Keeps the latest splits and merges, one row each.
use super::Turn;
use super::rows::{event_key, put};
use super::serving::{Serving, check_limit};
use troupe_types::pd::{
    MAX_EVENT_KEY_BYTES, MAX_RANGE_EVENTS, PdReply, PdResult, RangeEvent, RangeEventKind,
};
use troupe_types::{Key, RegionId};

/// Returns `key` as the history stores it.
pub(super) fn abridged(key: &Key) -> Key {
    Key::copy_from_slice(&key[..key.len().min(MAX_EVENT_KEY_BYTES)])
}

pub(super) fn involves(event: &RangeEvent, region: RegionId) -> bool {
    event.region == region
        || match &event.kind {
            RangeEventKind::Split { children, .. } => children.iter().any(|(id, _)| *id == region),
            RangeEventKind::Merge { source, .. } => *source == region,
        }
}

impl Serving {
    /// Adds an event, and drops the oldest one if the history is full.
    pub(super) fn record(&mut self, region: RegionId, kind: RangeEventKind, turn: &Turn<'_>) {
        let history = &mut self.state.history;
        let number = history.last_key_value().map_or(1, |(last, _)| last + 1);
        let event = RangeEvent { number, at: turn.unix, region, kind };
        self.writer.stage(put(event_key(number), &event));
        history.insert(number, event);
        if history.len() > MAX_RANGE_EVENTS
            && let Some((oldest, _)) = history.pop_first()
        {
            self.writer.stage((event_key(oldest), None));
        }
    }

    /// Returns whether the history shows that `region` was absorbed.
    pub(super) fn remembers_merge(&self, region: RegionId) -> bool {
        let mut kinds = self.state.history.values().map(|event| &event.kind);
        kinds.any(|kind| matches!(kind, RangeEventKind::Merge { source, .. } if *source == region))
    }

    pub(super) fn on_range_history(&self, region: Option<RegionId>, limit: u32) -> PdResult {
        let limit = check_limit(limit, MAX_RANGE_EVENTS)?;
        let events = self.state.history.values().rev();
        let events = events.filter(|event| region.is_none_or(|region| involves(event, region)));
        Ok(PdReply::RangeHistory(events.take(limit).cloned().collect()))
    }
}
