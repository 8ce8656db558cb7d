//! The work that handlers share. A service takes a [`Call`](crate::gate::call::Call) or the state, and
//! knows no route. Each uses only those after it in this table.
//!
//! | file | subject |
//! |---|---|
//! | [`import`], [`export`] | streaming rows in and out |
//! | [`scan`], [`folders`] | pagination, and listing by delimiter |
//! | [`txn`] | building transactions from requests |
//! | [`rows`], [`range`], [`precondition`] | the rows, key ranges and `If-Match` in requests |
//! | [`space`] | the two key spaces, and how they differ |
//! | [`pd`] | requests to the Placement Driver |
//! | `scrapes` | the text of `/metrics` |
//! | [`problems`] | what is wrong with the cluster |
//! | `traces`, [`trace_view`] | gathering traces; showing them as text, as diagrams and for other tools |
pub mod export;
pub mod folders;
pub mod import;
pub mod pd;
pub mod precondition;
pub mod problems;
pub mod range;
pub mod rows;
pub mod scan;
pub(crate) mod scrapes;
pub mod space;
pub mod trace_view;
pub(crate) mod traces;
pub mod txn;
