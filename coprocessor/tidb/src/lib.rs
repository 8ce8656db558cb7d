//! Executes the requests that TiDB pushes down to TiKV. Pure: the caller passes in the rows.
//!
//! ```text
//! keys and values ─► scan ─► selection, projection, aggregation, top-N, limit ─► output
//! ```
//! ADR 28 explains the design, and `docs/TIDB.md` lists what is supported.
//!
//! | module | subject |
//! |---|---|
//! | `task` | one request, and its limits |
//! | `dag`, `analyze`, `checksum` | the three kinds of request |
//! | `batch` | rows held by column, and decoded on demand |
//! | `expr` | scalar functions |
//! | `codec` | how rows, index entries and results are encoded |
//! | `types` | MySQL's types, values and collations |
//! | `session`, `error` | the statement's settings, warnings and errors |
mod analyze;
mod batch;
mod checksum;
mod codec;
mod dag;
mod error;
mod expr;
mod session;
mod task;
mod types;

pub use codec::{Row, is_single_row};
pub use error::Error;
pub use task::{Environment, Task};

/// The messages of requests and responses.
#[allow(clippy::all, reason = "generated code")]
pub mod tipb {
    include!(concat!(env!("OUT_DIR"), "/tipb.rs"));
}

#[cfg(test)]
mod tests;
