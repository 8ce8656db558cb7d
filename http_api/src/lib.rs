//! The JSON gateway, which translates HTTP requests into calls to the service layer.
//!
//! ```text
//! socket ─► gate (host, admission, panics, headers) ─► route ─► KvService ─► JSON or a problem
//! ```
//! | module | subject |
//! |---|---|
//! | [`server`] | a node's HTTP server; [`server::app`] for tests |
//! | [`state`] | the gateway's dependencies and the state shared by handlers |
//! | [`gate`] | the middleware; reading bodies; deadline, consistency and tracing |
//! | [`routes`] | operations and their handlers, by resource |
//! | [`import`], [`export`] | streaming rows in and out |
//! | [`space`] | the two key spaces, and how they differ |
//! | [`rows`], [`scan`], [`folders`], [`precondition`] | rows, pagination, listing by delimiter and `If-Match`, for both spaces |
//! | [`txn`] | building transactions from requests |
//! | [`json`], [`range`], [`cursor`] | request and response formats |
//! | [`problems`] | what is wrong with the cluster |
//! | [`pd`] | requests to the Placement Driver |
//! | [`error`], [`error_pages`] | error responses and their documentation |
//! | [`openapi`], [`metrics`] | generated from the operation table |
//! | [`trace_view`] | traces as text, as diagrams and for other tools |
//!
//! To add an operation, add an entry to a file in [`routes`], with its handler below. Parameter
//! validation, 405 and `Allow`, metrics and the OpenAPI document are all derived from the entry.
pub mod error;
pub mod export;
pub mod folders;
pub mod gate;
pub mod import;
pub mod json;
pub mod metrics;
pub mod openapi;
pub mod pd;
pub mod precondition;
pub mod problems;
pub mod profile;
pub mod range;
pub mod routes;
pub mod rows;
pub mod scan;
mod scrapes;
pub mod server;
pub mod space;
pub mod state;
pub mod trace_view;
pub mod txn;

pub use error::Problem;
pub use metrics::{Sample, SampleKind};
pub use server::{HttpServer, app, start};
pub use state::{Exporter, ExtraMetrics, HttpParts, HttpState, ReadyChecks};
pub use troupe_json::{cursor, error_pages};

#[cfg(test)]
mod tests;
