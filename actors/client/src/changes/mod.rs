//! Reads changes in commit order, across Regions. See ADR 26.
//!
//! ```text
//! Watch ─┬─ up to date ─► Hub: one reader for all watches of the node ─┬─► History ─► Stores, Regions
//!        └─ behind ─────► ChangeReader, which jobs also use ───────────┘
//! ```
//! | file | subject |
//! |---|---|
//! | `history.rs` | the requests to Regions and Stores |
//! | `drops.rs` | whether a drop has erased some of the history |
//! | `reader.rs` | one reader's position and progress |
//! | `hub.rs` | the rounds that serve all watches |
//! | `watch.rs` | one watch: initial rows, catching up, following the hub |
//! | `waiter.rs` | the lines of takes that wait for a row |
//! | `core/` | pure: which watches want a key, and their queues |
mod core;
mod drops;
mod history;
mod hub;
mod reader;
mod waiter;
mod watch;

pub use history::ChangePage;
pub(crate) use history::History;
pub(crate) use hub::Hub;
pub use reader::ChangeReader;
pub use waiter::Waiter;
pub use watch::{Watch, WatchEvents, WatchOptions};
