//! Interactive transactions. Each open transaction is an actor that holds its reads, writes and
//! locks, processes its client's requests one at a time, keeps its locks alive, and rolls back when
//! the client goes away.
//!
//! ```text
//! any node: KvService::session ─► owner's node: TxnSessions ─┬─► TxnActor ─► Coordinator (kv_service)
//!                                    │ not known here        └─► TxnActor
//!                                    └─► the record of the transaction
//! ```
//! An open transaction has nothing on disk except its locks, so a crashed actor is not restarted.
//! Its transaction is lost, its locks expire, and the transaction's record shows whether it had
//! committed.
//!
//! | file | subject |
//! |---|---|
//! | [`core`] | pure: one transaction's queue, phases, idle timeout and heartbeats |
//! | [`ended`] | pure: replies about finished transactions |
//! | `messages.rs` | the messages of both actors |
//! | `open.rs` | the open transactions, and the limit on their number |
//! | `payers.rs` | whose limits each commit counts towards |
//! | [`actor`] | the actor for one transaction |
//! | [`sessions`] | the actor that begins transactions and passes on their requests; sharded |
pub mod actor;
pub mod core;
pub mod ended;
mod messages;
mod open;
mod payers;
pub mod sessions;

pub use actor::TxnActor;
pub use messages::{SessionCall, SessionsMessage, TxnMessage};
pub(crate) use payers::Payers;
pub use sessions::{SessionOptions, Sessions, SessionsParts, TxnSessions, start};

#[cfg(test)]
mod tests;
