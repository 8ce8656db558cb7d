//! A deterministic simulator. It runs a whole cluster of real cells and cores on one thread in
//! virtual time, with a faulty network and faulty in-memory disks. One seed determines everything.
//!
//! ```text
//!              ┌────────────────────────── World: one seed ──────────────────────────┐
//!  clients ───►│ node 1: KvService, PD, Store ─ memory engine, memory Raft log       │
//!  (workload)  │ node 2: …            │ ▲                                            │
//!  faults  ───►│ node 3: …            ▼ │  SimTransport                              │
//!              │                  Net: one queue in virtual time                     │
//!              └─ EventLog: a line per event, one hash ─ checkers at the end ────────┘
//! ```
//! | file | subject |
//! |---|---|
//! | [`plan`] | sizes and limits, from the seed |
//! | [`clock`] | a node's clocks: drift, freezes and wall-clock jumps |
//! | [`disk`] | a node's in-memory disk and its write faults |
//! | [`space`] | free disk space for snapshots |
//! | [`gate`] | pausing and aborting one incarnation of a node |
//! | [`env`] | a node's environment: seeded randomness, jobs in virtual time |
//! | [`net`], [`transport`] | the network, and each node's interface to it |
//! | [`geo`] | regions of the world, and the delays between them |
//! | [`filters`], [`holds`] | control of messages and disk threads for targeted tests |
//! | [`node`] | starting, crashing and restarting a node |
//! | [`strays`] | copying, rolling back and wiping a disk; the guards that notice |
//! | [`world`] | creating and inspecting the cluster; comparing replicas |
//! | [`clients`], [`txn`], [`watchers`] | single-key and transactional workloads, and watches of both |
//! | [`jobs`] | backups, feeds, restores and flashbacks, and the places that they write to |
//! | [`faults`] | fault kinds, generated from the seed |
//! | [`hand_over`] | forced leader changes |
//! | [`injector`] | injecting, recording and healing faults |
//! | [`live`] | faults that never end, and the progress that a healthy majority must make |
//! | [`admin`], [`reshape`] | splits and merges: on request; at random, with faults aimed at them |
//! | `schedule` | random rules and weights; checking that the schedulers come to rest |
//! | [`rows`], [`settled`] | observing replica rows; the state in which a run must end |
//! | [`planted`] | injecting panics into a node's actors |
//! | [`run`], `final_checks` | one seed from start to verdict; what it checks once the faults are healed |
//! | [`campaign`], [`summary`] | running many seeds in child processes; aggregate results |
//! | [`checkers`] | invariant checks |
//! | [`log`] | the event log and its hash |
#![allow(clippy::unwrap_used, reason = "this code runs in tests only: it may panic")]
pub mod admin;
pub mod campaign;
pub mod checkers;
pub mod clients;
pub mod clock;
pub mod disk;
pub mod env;
pub mod faults;
pub mod filters;
mod final_checks;
pub mod gate;
pub mod geo;
pub mod hand_over;
pub mod holds;
pub mod injector;
pub mod jobs;
pub mod live;
pub mod log;
pub mod net;
pub mod node;
mod panics;
pub mod plan;
pub mod planted;
pub mod reshape;
pub mod rows;
pub mod run;
mod schedule;
pub mod settled;
pub mod space;
pub mod strays;
pub mod summary;
pub mod transport;
pub mod txn;
pub mod watchers;
pub mod world;
