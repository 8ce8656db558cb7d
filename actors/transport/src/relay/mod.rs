//! Routes around a link that is cut, lossy or slow.
//!
//! ```text
//! node A ══ any connection to B, with its own TLS and greeting ══► node B
//!        └─ tunnel ─► node R ─ TCP ─┘
//! ```
//! R copies bytes that it cannot read, so B checks A exactly as it does on a direct connection, and
//! every kind of traffic can take this path. A change of path is a new connection: requests that have
//! been sent stay on the old one, and are never sent again.
//!
//! | file | subject |
//! |---|---|
//! | [`core`] | pure: whom to probe, and which path to take |
//! | [`actor`] | sends the probes through the [`Transport`](crate::Transport), and publishes the choices |
//! | `tunnel` | both ends of a tunnel |
//!
//! The reasons are in `docs/adr/0035-relays.md`.
pub mod actor;
pub mod core;
pub(crate) mod tunnel;

pub use actor::{PathfinderParts, start};
