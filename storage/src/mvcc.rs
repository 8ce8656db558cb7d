//! Multi-version (MVCC) storage for the transactional key space.
//!
//! ```text
//! column family   key in the engine                        value
//! lock            ordered(key)                             Lock
//! write           ordered(key) | !commit_ts (8 bytes BE)   WriteRecord, newest first
//! default         ordered(key) | !start_ts  (8 bytes BE)   values too long to inline
//! ```
//! `ordered` is [`troupe_types::key::encode_ordered`]. Timestamps are inverted so that a scan sees
//! the newest version first.
//!
//! Invariant: a new commit record is always the key's newest commit. A lock commits above its
//! `start_ts` and `for_update_ts` and no earlier than its `min_commit_ts`, which together cover
//! every commit that existed when it was acquired. Only rollbacks and the records of shared locks are
//! inserted out of order.
//!
//! | file | subject |
//! |---|---|
//! | [`record`] | [`Lock`], [`WriteRecord`] and their encoding |
//! | [`keys`] | engine key encoding |
//! | [`reader`] | lock, records and values of one key |
//! | [`view`] | how locks affect a read at a timestamp; point reads |
//! | `newer` | point reads that must see the latest commit |
//! | `walk` | the newest change to each key in a range |
//! | [`scan`] | paginated scans |
//! | `dead` | how scans jump over runs of deleted keys |
//! | [`batch`] | rows for queries |
//! | [`ranges`] | rows for TiDB's requests |
//! | [`duplicates`] | keys that an import has written twice |
//! | `values` | the long values of a scan |
//! | [`locks`], [`history`], [`expired`] | queries for cleanup and debugging |
pub mod batch;
mod dead;
pub mod duplicates;
pub mod expired;
pub mod history;
pub mod keys;
pub mod locks;
pub(crate) mod newer;
pub mod ranges;
pub mod reader;
pub mod record;
pub mod scan;
mod values;
pub mod view;
mod walk;

pub use reader::{Reader, Version};
pub use record::{LastChange, Lock, WriteRecord};
