//! The JSON gateway, which translates HTTP requests into calls to `KvService`.
//!
//! ```text
//! socket ─► gate (host, admission, panics, headers) ─► route ─► services ─► KvService ─► JSON or a problem
//! ```
//! The modules form layers. Each uses only those below it in this table, which the tidy test checks.
//!
//! | module | subject |
//! |---|---|
//! | [`server`] | a node's HTTP server, which puts the layers together; [`server::app`] for tests |
//! | [`openapi`] | the OpenAPI document, generated from the operation table |
//! | [`routes`] | the operation table and the handlers, by resource |
//! | [`services`] | the work that handlers share: transactions, rows, scans, imports, requests to PD |
//! | [`gate`] | the middleware; sockets and bodies; a request's deadline, consistency and tracing |
//! | [`state`] | the gateway's dependencies, and the state that its requests share |
//! | [`limits`] | the hosts, connections, requests and bytes that a node accepts |
//! | [`metrics`], [`profile`] | request metrics; CPU and heap profiles |
//! | [`operation`] | the types that describe an operation |
//! | [`json`], [`error`] | bodies and errors: the types of [`troupe_json`], and conversions that need the server |
//!
//! The gate runs before a route but lies below it: it reads an operation's description from the table
//! that the server has put into the state, and never names a handler.
//!
//! To add an operation, add an entry to a file in [`routes`], with its handler below. Parameter
//! validation, 405 and `Allow`, metrics and the OpenAPI document are all derived from the entry.
mod compat;
pub mod error;
pub mod gate;
pub mod json;
pub mod limits;
pub mod metrics;
pub mod openapi;
pub mod operation;
pub mod profile;
pub mod routes;
pub mod server;
pub mod services;
pub mod state;

pub use error::Problem;
pub use metrics::{Sample, SampleKind};
pub use server::{HttpServer, app, start};
pub use state::{Exporter, ExtraMetrics, HttpParts, HttpState, ReadyChecks};

// Earlier paths of modules that have moved.
#[doc(hidden)]
pub use services::{
    export, folders, import, pd, precondition, problems, range, rows, scan, space, trace_view, txn,
};
#[doc(hidden)]
pub use troupe_json::{cursor, error_pages};

#[cfg(test)]
mod tests;
