//! Sends any request of the JSON API, and fails over between nodes.
//!
//! The typed calls of [`Client`](crate::Client) and the `troupe` command are both built on this module.
//! Most programs need only [`ApiRequest`], for [`Client::request`](crate::Client::request).
//!
//! | file | subject |
//! |---|---|
//! | `request`, `body` | what to send |
//! | `address`, `nodes` | where it may be sent, and which node comes first |
//! | `connection` | the attempts at one request |
//! | `retry` | when a request may be sent again, and what is known about its outcome |
//! | `failure` | what went wrong with an attempt |
//! | `lines`, `follow` | streamed responses, and watches that resume |
mod address;
mod body;
mod connection;
mod failure;
mod follow;
mod lines;
mod nodes;
mod request;
mod retry;

pub use address::{HTTP_PORT, http_client, with_http_port};
pub use connection::{Connection, Notice, Reply, Settings};
pub use failure::{Cause, Failure, GaveUp, Problem};
pub(crate) use follow::LAST_ID;
pub use lines::{LineTooLong, Lines};
pub use request::{ApiRequest, Body, path_segment};
pub use reqwest::Method;
pub use retry::Patience;
pub(crate) use retry::{Backoff, Safety};
