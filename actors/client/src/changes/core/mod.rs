//! The pure parts of watches.
mod ranges;
mod subscribers;

use ranges::RangeIndex;
pub(super) use subscribers::{Subscribers, Taken, Wants};

#[cfg(test)]
mod tests;
