//! A Store's part in watches, feeds and backups. ADR 26 has the rules, and `store/serve/changes.rs` the reads.
//!
//! | file | subject |
//! |---|---|
//! | `core.rs` | the journal: the ids of recent changes, so that readers need not scan for them |
//! | `findings.rs` | the results of scans, for the readers that the journal cannot serve |
//! | `stamper.rs` | gives raw writes a timestamp, in clusters that keep their history |
mod core;
mod findings;
mod stamper;

pub use self::core::Journal;
pub(crate) use findings::Findings;
pub use stamper::{RawWrites, Stamper};

#[cfg(test)]
mod tests;
