//! A Store's persistent storage: the key-value engine and the Raft log. Each is a trait with an
//! on-disk implementation and an in-memory one that loses unsynced data in a simulated crash.
//!
//! | module | subject |
//! |---|---|
//! | [`engine`] | [`engine::KvEngine`]: applied data, one RocksDB per Store |
//! | [`raft_log`] | [`raft_log::RaftLog`]: entries and hard state of all Regions, one raft-engine per Store |
//! | [`apply`] | pure: Raft entry + state → write batch + replies |
//! | [`range_change`] | pure: step of a split or merge + descriptor → descriptors |
//! | [`read`] | pure: read command + snapshot → reply |
//! | [`mvcc`] | rows of the transactional space: locks, commit records, values, readers |
//! | [`changes`], `undo` | pure: reads the history of keys; how the history of raw keys is stored |
//! | [`gc`] | pure: finds MVCC versions that can no longer be read |
//! | [`expiry`] | pure: finds expired raw values |
//! | [`checksum`] | pure: the checksum that the replicas of a Region compare |
//! | [`txn`] | pure: transaction command + snapshot → changes + reply |
//! | [`region_state`] | persistent replica metadata and its keys |
//! | [`encryption`] | keys, and the format of encrypted files |
//! | [`space`] | free disk space |
//! | [`failure`] | the panic hook and abort rules for storage failures |
/// Returns whether the given mutant is planted. See `mutants.rs`.
#[macro_export]
macro_rules! planted {
    ($mutant:ident) => {
        $crate::mutants::is_planted($crate::mutants::Mutant::$mutant)
    };
}

pub mod apply;
pub mod changes;
pub mod checksum;
pub mod encryption;
pub mod engine;
pub mod error;
pub mod expiry;
pub mod failure;
pub mod gc;
pub mod mutants;
pub mod mvcc;
pub mod raft_log;
pub mod range_change;
pub mod read;
pub mod region_state;
pub mod space;
pub mod txn;
mod undo;

pub use error::{StorageError, is_disk_full};
