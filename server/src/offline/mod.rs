//! Works on the data directory of a stopped node.
mod replay;
mod stopped;

pub use replay::{Replayed, Tail, replay, replay_until};
pub use stopped::{Access, Stopped};
