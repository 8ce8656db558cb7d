//! The events of watches and feeds.
use troupe_actors::client::kv_service::WatchEvents;
pub use troupe_json::changes::*;

/// Renders the events of a feed as JSON lines.
#[must_use]
pub fn feed_lines(events: &WatchEvents, with_old: bool) -> Vec<u8> {
    let style = EventStyle { with_old, ..EventStyle::default() };
    let lines = match events {
        WatchEvents::Rows(rows) => style.rows(rows),
        WatchEvents::Changes(changes, resolved) => style.changes(changes, Some(*resolved)),
    };
    lines.expect("invariant: the default encoding can represent any bytes")
}
