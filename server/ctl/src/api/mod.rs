//! Sends JSON API requests through the Rust client, or prints them as curl commands.
mod client;
mod curl;

pub use client::{Client, Reply, http_client};
pub use curl::curl_line;
pub use troupe::http::{ApiRequest, Body, path_segment};
pub use troupe_terminal::problem::Problem;

#[cfg(test)]
pub(crate) mod tests;
