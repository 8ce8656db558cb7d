//! Checkers for the invariants that every run must satisfy.
//!
//! | file | invariant |
//! |---|---|
//! | [`linear`] | operations on each key are linearizable |
//! | [`state`] | replicas that applied the same entries hold the same data |
//! | [`logs`] | Raft logs match; committed entries persist on a majority |
//! | [`order`] | timestamps follow real time; one leader and vote per term; one lease at a time |
//! | [`ranges`] | one holder per key and Store; one serving leader per key; versions grow |
//! | [`progress`] | requests succeed at their normal latency; leaders come to rest |
//! | [`changes`] | watchers see every change once, in order |
//! | [`txn`] | transaction isolation, ordering, bank balances and idempotency |
pub mod changes;
pub mod linear;
pub mod logs;
pub mod order;
pub mod progress;
pub mod ranges;
pub mod state;
pub mod txn;
