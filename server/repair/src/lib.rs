//! The commands that work on the files of a stopped node.
//!
//! | module | subject |
//! |---|---|
//! | [`cli`] | argument definitions and help texts only |
//! | [`offline`] | `troupe data`: opens and reads a data directory |
//! | [`migrate`] | `troupe migrate`: converts an old data directory |
//! | [`recover`] | `troupe recover`: rebuilds a cluster that has lost its majority |
//! | [`clone`] | `troupe clone`: makes copies of data directories a separate cluster |
//! | [`replay`] | `troupe debug replay`: repeats an actor's recording |
pub mod cli;
pub mod clone;
pub mod migrate;
pub mod offline;
pub mod recover;
pub mod replay;
