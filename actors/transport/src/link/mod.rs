//! The link to one remote node. All Raft messages and forwarded requests go through this actor.
//!
//! ```text
//! Transport::send_raft ────Raft────►┐                     ┌► Raft stream ────►
//! Transport::call_region ──Call────►│ PeerLink (core) ──frames──► Regions stream ─► remote node
//!         ▲                         └─────▲───────────────┘        │
//!         └───────── Calls (in-flight table) ◄──── responses ◄─────┘
//! ```
//! The core decides what to queue, what to drop, how to fill frames and when to reconnect. The
//! streams run on the network runtime. A stream buffers only a few frames, so messages that arrive
//! while it is busy make the next frame larger: batch size follows load, with no timer.
//!
//! With several actor threads, a node has several links to each other node, each with its own
//! connection. A Region always uses the same one, so its messages stay in order. Their outboxes
//! share one budget. A far node gets one more link, for large requests and the Regions that send large entries.
//!
//! When the [path](crate::relay) changes, the link opens a new connection for what is still queued. The
//! old one stays until its requests are answered, or it breaks.
//!
//! A request that never reached a stream fails as `Unreachable`. One that did fails as `Broken`,
//! meaning that a write may have taken effect.
pub mod actor;
pub(super) mod bulk;
pub mod calls;
pub mod core;
pub mod messages;
pub(super) mod stream;

#[cfg(test)]
mod tests;
