//! Secondary indexes. ADR 21 has the protocol, whose rules the code cites by number.
//!
//! | where | subject |
//! |---|---|
//! | `catalog` | this node's copy of the catalog |
//! | `builder` | takes an index from one state to the next |
//! | `coordinator::indexing` | adds entries and claims to a commit |
//! | `query::index` | reads entries |
mod builder;
mod catalog;

pub(crate) use builder::IndexBuilder;
pub(crate) use catalog::{CatalogCache, CatalogCopy, LEASE_MS};
