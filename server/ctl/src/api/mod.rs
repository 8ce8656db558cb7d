//! Builds JSON API requests, sends them, and prints them as curl commands.
mod client;
mod curl;
mod request;

pub use client::{Client, Reply, http_client};
pub use curl::curl_line;
pub use request::{ApiRequest, Body, path_segment};
pub use troupe_terminal::problem::Problem;

#[cfg(test)]
pub(crate) mod tests;
