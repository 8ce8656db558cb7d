//! Secondary indexes. An index only narrows down which documents a query reads, and in which order.
//! The plan still runs on the documents themselves, so an entry need not hold a whole value.
//!
//! | file | subject |
//! |---|---|
//! | `entry` | the key of a document's entry |
//! | `claim` | the key that documents with the same value share in a unique index |
//! | `conditions` | field paths, and what a filter demands of each |
//! | `scan` | chooses an index, and tracks the entries that remain to be read |
mod claim;
mod conditions;
mod entry;
mod scan;

pub use claim::{claim_key, claimed_value};
pub use conditions::parse_field;
pub use entry::{entry_key, entry_keys};
pub use scan::{IndexScan, Position, Use};
pub use troupe_types::plain_json::field_name;
