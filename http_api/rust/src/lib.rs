//! The Rust client for Troupe. `docs/using/rust.md` is its manual.
//!
//! ```no_run
//! # async fn example() -> troupe::Result<()> {
//! let db = troupe::Client::new("127.0.0.1:20180,127.0.0.1:20181,127.0.0.1:20182")?;
//! db.put("greeting", "hello").await?;
//! let row = db.get("greeting").await?.expect("it was just written");
//! assert_eq!(row.text()?, "hello");
//! # Ok(()) }
//! ```
//!
//! Every call is retried, on any node, until it succeeds or its time is up. A write takes effect once
//! however often it is sent, and each [`Error`] says whether it may have.
//!
//! | to | use |
//! |---|---|
//! | read and write one key | [`Client::get`], [`Client::put`], [`Client::patch`], [`Client::delete`] |
//! | change several keys in one request | [`Client::txn`], with [`Condition`]s and [`Step`]s |
//! | run your own code in a transaction | [`Client::transact`] |
//! | read many rows | [`Client::scan`], [`Client::query`] |
//! | work through a queue | [`Client::process`], [`Client::take`] |
//! | follow changes | [`Client::watch`] |
//! | call any other endpoint | [`Client::request`] |
//! | test your code against a cluster that fails | [`testing::Cluster`] |
//!
//! The calls need a Tokio runtime. They cover the transactional space of keyspace 0.
mod builder;
mod client;
mod condition;
mod error;
pub mod http;
mod index;
mod query;
mod queue;
mod row;
mod scan;
mod step;
pub mod testing;
mod transaction;
mod txn;
mod watch;

pub use builder::Builder;
pub use client::Client;
pub use condition::{Condition, Is};
pub use error::{Error, Result};
pub use http::{Notice, Problem};
pub use index::Index;
pub use query::Query;
pub use queue::Take;
pub use row::Row;
pub use scan::{Items, Scan};
pub use step::{Change, Step, StepResult};
pub use transaction::{Transaction, TxnOptions};
/// The bodies of the JSON API, for the options that have no call of their own.
pub use troupe_json as json;
pub use troupe_types::Code;
pub use txn::{Txn, TxnResult};
pub use watch::{Event, EventKind, Events, Watch};
