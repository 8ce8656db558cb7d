//! An adversary for the lease protocol of `docs/internals/leases.md`.
//!
//! It runs the real cores of one Region and of support between its Stores, without actors, engines
//! or clients. A run takes milliseconds rather than the simulator's seconds, and the network may
//! treat Raft messages and support differently, so it reaches interleavings that the simulator
//! rarely does. After every event it checks that no replica could serve a stale read.
//!
//! | file | subject |
//! |---|---|
//! | `store.rs` | one Store: its clock, disk, support and replica |
//! | `group.rs` | the event queue, the network and the check |
//! | `random.rs` | a series of random faults, and then recovery |
//! | `confirmed.rs` | reads without a lease, in groups that shrink to one voter |
//! | `lasting.rs` | one permanent random fault, and what it may cost |
#![allow(clippy::unwrap_used, reason = "this code runs in tests only: it may panic")]
pub mod confirmed;
pub mod group;
pub mod lasting;
pub mod random;
pub mod store;
