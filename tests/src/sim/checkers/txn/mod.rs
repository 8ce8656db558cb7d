//! Transaction checkers. Each takes plain data, returns the violations, and runs in time
//! proportional to the history.
//!
//! | file | checks |
//! |---|---|
//! | [`append`] | appends are atomic and consistently ordered; no forbidden cycles |
//! | [`graph`] | cycle search |
//! | [`stamps`] | timestamps agree with what was read, and with real time |
//! | [`bank`] | every snapshot has the same total balance |
//! | [`fork`] | readers agree on the order of unrelated writes |
//! | [`once`] | one idempotency key, one outcome |
//! | [`book`] | records the history and runs all checkers |
pub mod append;
pub mod bank;
pub mod book;
pub mod fork;
pub mod graph;
pub mod once;
pub mod stamps;
