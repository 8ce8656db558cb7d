//! The pure parts of watches.
mod ranges;
mod subscribers;

pub(super) use ranges::{RangeIndex, RangeSet};
pub(super) use subscribers::{Subscribers, Taken};

#[cfg(test)]
mod tests;
