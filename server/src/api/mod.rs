//! Builds JSON API requests, sends them, and prints them as curl commands.
mod advice;
mod client;
mod curl;
mod problem;
mod request;

pub use client::{Client, Reply, http_client};
pub use curl::curl_line;
pub use problem::Problem;
pub use request::{ApiRequest, Body, path_segment};

#[cfg(test)]
pub(crate) mod tests;
