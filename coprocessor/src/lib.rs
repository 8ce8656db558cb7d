//! Executes queries where the data is. Pure: snapshots and the clock are passed in.
//!
//! ```text
//! gateway                         Store
//! Plan ── one task per Region ──► scan ► sample ► decode ► filter ► project or aggregate ► top-N
//! Merger ◄── partial results ─────┘
//! ```
//! A result never depends on how the rows were divided among tasks and batches: arithmetic is
//! exact, and ties are broken by key. `docs/using/queries.md` describes the language.
//!
//! | file | subject |
//! |---|---|
//! | `plan` | what a user asks for, and the layout of its result |
//! | [`task`] | runs a plan over part of a Region, within limits |
//! | `program` | a compiled plan; turns one batch of rows into a partial result |
//! | `expr` | expressions: parsing, and evaluation one column at a time |
//! | `aggregate` | the states of aggregate functions |
//! | `partial`, `merger` | partial results, and how they become the final one |
//! | `page` | returns a result in pages |
//! | `notice` | what a query reports about its documents |
//! | `value`, `number`, `document` | values, exact arithmetic, and reading JSON |
//! | [`index`] | the entries of secondary indexes, and which of them a plan needs |
//! | [`patch`] | changes and tests the fields of one document, for transactions |
//! | [`wasm`], `user_code` | the sandbox for modules, and calls into it |
//! | `cache`, `columns` | the results and the decoded fields of recent tasks |
//! | `profile` | rows and time for each executor |
mod aggregate;
mod cache;
mod columns;
mod document;
mod error;
mod expr;
pub mod index;
mod merger;
mod notice;
mod number;
mod page;
mod partial;
pub mod patch;
mod plan;
mod profile;
mod program;
pub mod task;
mod user_code;
mod value;
pub mod wasm;

pub use aggregate::Function;
pub use document::without_byte_order_mark;
pub use error::QueryError;
pub use merger::Merger;
pub use notice::{Notice, NoticeKind};
pub use number::Number;
pub use page::{Bookmark, Page, Pager};
pub use plan::{Aggregate, IndexChoice, Order, Plan};
pub use profile::{Executor, Profile, Work};
pub use user_code::ModulesByName;
pub use value::{Row, Value, row_bytes};

#[cfg(test)]
mod tests;
