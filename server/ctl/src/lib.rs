//! The command line's client: the commands that talk to a running cluster through the JSON API.
//!
//! | module | subject |
//! |---|---|
//! | [`cli`] | argument definitions and help texts only |
//! | [`api`] | sends JSON API requests, or prints them as curl commands |
//! | [`kv`], [`txn`], [`lease`] | `troupe kv`, `txn` and `lease`: keys and values, transactions, leases |
//! | [`query`], [`index`], [`module`] | `troupe query`, `index` and `module`: queries and what they use |
//! | [`job`] | `troupe backup`, `restore`, `flashback`, `feed` and `job` |
//! | [`ctl`] | `troupe ctl`: cluster, Stores, Regions, locks, old versions, actors, traces, configuration |
//! | [`auth`] | `troupe auth` and `join-token` |
//! | [`top`] | `troupe top`: live figures in the terminal |
//! | [`debug`] | `troupe debug`: bundles, recordings and profiles |
pub mod api;
pub mod auth;
pub mod cli;
pub mod ctl;
pub mod debug;
pub mod index;
pub mod job;
pub mod kv;
pub mod lease;
pub mod module;
pub mod query;
pub mod top;
pub mod txn;
