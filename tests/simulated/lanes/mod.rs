//! Homes with local timestamps.
mod protocol;
