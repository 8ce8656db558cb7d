//! Faults on demand. The demo's process keeps the list, because it outlives any node.
//!
//! ```text
//!                  a node's process                        the demo's process
//! curl ─► /v1/faults (node/routes) ═══ Request ═══► Control ─┬─► signals: kill, pause, restart
//!         clock, disk, actors (node/seams) ◄═══ Order ═══════┤
//!         node/watch ═══ Report ═══► Timeline                └─► Links: cut, delay, thin
//! ```
//! The channel between them is the node's standard input, so nobody else can use it, and a node from
//! `troupe start` has none.
//!
//! | file | subject |
//! |---|---|
//! | `api` | the bodies of `/v1/faults`, and the messages on the channel |
//! | `core` | checks a fault, and adds up those that are active |
//! | `control` | brings the nodes and links into that state |
//! | `timeline` | what has happened, and what clients have seen of it |
//! | `channel` | calls in both directions over one socket |
//! | `node` | the part that runs in each node |
mod api;
mod channel;
mod control;
mod core;
pub(crate) mod node;
mod timeline;

pub(crate) use control::Control;
