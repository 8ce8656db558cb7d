//! Another path to the meter of a Store's Raft log.
pub use crate::health::Meter as SlowDisk;
