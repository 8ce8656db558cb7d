//! Queries, and the indexes and modules that they use.
//!
//! | type | module | duty |
//! |---|---|---|
//! | `Queries` | `query` | sends the tasks of a query to Regions and merges their results |
//! | `Modules` | `modules` | stores and compiles WASM modules |
//! | `IndexBuilder` | `indexes` | builds and drops secondary indexes |
//! | `CatalogCache` | `indexes` | this node's copy of the list of indexes, which commits also read |
pub(crate) mod indexes;
pub(crate) mod modules;
pub(crate) mod query;
