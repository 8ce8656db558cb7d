//! An HTTP client for the cluster that counts errors by kind.
use reqwest::{Client, RequestBuilder, StatusCode};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

/// How a request ended.
pub enum Sent {
    /// Connecting failed, so nothing was sent.
    NotSent,
    /// The connection broke or the request timed out.
    Broken,
    Answer(StatusCode, String),
}

/// The nodes of a cluster.
pub struct Nodes {
    urls: Vec<String>,
    pub client: Client,
    codes: Mutex<BTreeMap<String, u64>>,
}

impl Nodes {
    /// Creates a client for the nodes at `urls`.
    #[must_use]
    pub fn new(urls: Vec<String>) -> Self {
        let client = crate::http_client().connect_timeout(Duration::from_secs(1)).build().unwrap();
        Self { urls, client, codes: Mutex::default() }
    }

    /// Returns the number of nodes.
    #[must_use]
    pub fn count(&self) -> usize {
        self.urls.len()
    }

    /// Returns a node's base URL.
    #[must_use]
    pub fn url(&self, node: usize) -> &str {
        &self.urls[node]
    }

    /// Returns the count of each error code and kind of connection failure seen so far.
    #[must_use]
    pub fn codes(&self) -> BTreeMap<String, u64> {
        self.codes.lock().unwrap().clone()
    }

    /// Records one occurrence of `code`.
    pub fn note(&self, code: &str) {
        *self.codes.lock().unwrap().entry(code.to_owned()).or_default() += 1;
    }

    /// Sends a request and records any connection failure.
    pub async fn send(&self, request: RequestBuilder) -> Sent {
        let broken = |error: reqwest::Error| {
            self.note(if error.is_timeout() { "no answer in time" } else { "connection broken" });
            Sent::Broken
        };
        let answer = match request.send().await {
            Ok(answer) => answer,
            Err(error) if error.is_connect() => {
                self.note("not connected");
                return Sent::NotSent;
            }
            Err(error) => return broken(error),
        };
        let status = answer.status();
        match answer.text().await {
            Ok(body) => Sent::Answer(status, body),
            Err(error) => broken(error),
        }
    }
}
