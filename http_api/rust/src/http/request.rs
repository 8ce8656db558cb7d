//! A request to the JSON API, before it is sent or printed.
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Method;
use serde_json::Value;
use std::path::PathBuf;
use std::time::Duration;
use troupe_types::duration::to_text;

/// Characters that are percent-encoded in a URL component.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b':');

/// A request to the JSON API.
#[derive(Clone, Debug)]
pub struct ApiRequest {
    pub method: Method,
    /// Percent-encoded path, starting with `/`.
    pub path: String,
    /// Query parameters, not encoded.
    pub query: Vec<(String, String)>,
    pub headers: Vec<(String, String)>,
    pub body: Body,
}

/// The body of a request.
#[derive(Clone, Debug)]
pub enum Body {
    Empty,
    Bytes(Vec<u8>),
    Json(Value),
    /// Streamed from a file.
    File(PathBuf),
    /// Streamed from stdin.
    Stdin,
}

impl Body {
    /// Returns whether the body can be read only once, like stdin or a `<(command)` pipe.
    #[must_use]
    pub fn is_read_once(&self) -> bool {
        match self {
            Self::Stdin => true,
            Self::File(path) => path.metadata().is_ok_and(|found| !found.is_file()),
            Self::Empty | Self::Bytes(_) | Self::Json(_) => false,
        }
    }
}

impl ApiRequest {
    /// Creates a request with no query, headers or body.
    #[must_use]
    pub fn new(method: Method, path: impl Into<String>) -> Self {
        let path = path.into();
        Self { method, path, query: Vec::new(), headers: Vec::new(), body: Body::Empty }
    }

    /// Creates a GET request.
    #[must_use]
    pub fn get(path: impl Into<String>) -> Self {
        Self::new(Method::GET, path)
    }

    /// Creates a POST request with a JSON body.
    #[must_use]
    pub fn post(path: impl Into<String>, body: Value) -> Self {
        Self { body: Body::Json(body), ..Self::new(Method::POST, path) }
    }

    /// Adds a query parameter.
    #[must_use]
    pub fn with_query(mut self, name: &str, value: impl ToString) -> Self {
        self.query.push((name.to_owned(), value.to_string()));
        self
    }

    /// Adds a query parameter if `value` is `Some`.
    #[must_use]
    pub fn with_optional<T: ToString>(self, name: &str, value: Option<T>) -> Self {
        match value {
            Some(value) => self.with_query(name, value),
            None => self,
        }
    }

    /// Adds a header.
    #[must_use]
    pub fn with_header(mut self, name: &str, value: impl Into<String>) -> Self {
        self.headers.push((name.to_owned(), value.into()));
        self
    }

    /// Sets the server-side timeout, if one is given.
    #[must_use]
    pub fn with_timeout(self, timeout: Option<Duration>) -> Self {
        match timeout {
            Some(timeout) => self.with_header("Kv-Timeout", to_text(timeout)),
            None => self,
        }
    }

    /// Sets the body.
    #[must_use]
    pub fn with_body(self, body: Body) -> Self {
        Self { body, ..self }
    }

    /// Returns the full URL for the node at `base`.
    #[must_use]
    pub fn url(&self, base: &str) -> String {
        let base = base.trim_end_matches('/');
        let scheme = if base.contains("://") { "" } else { "http://" };
        let mut url = format!("{scheme}{base}{}", self.path);
        for (i, (name, value)) in self.query.iter().enumerate() {
            url.push(if i == 0 { '?' } else { '&' });
            url.push_str(&path_segment(name));
            url.push('=');
            url.push_str(&path_segment(value));
        }
        url
    }

    /// Returns whether the request can change anything.
    #[must_use]
    pub fn is_write(&self) -> bool {
        const READS: [&str; 9] = [
            "/v1/backups/inspect",
            "/v1/backups/list",
            "/v1/query",
            "/v1/placement/check",
            "/v1/raw/get",
            "/v1/raw/scan",
            "/v1/raw/checksum",
            "/v1/kv/get",
            "/v1/kv/scan",
        ];
        let reads = self.method == Method::GET || self.method == Method::HEAD;
        !reads && !READS.contains(&self.path.as_str())
    }

    /// Returns whether the request is safe to send more than once.
    #[must_use]
    pub fn is_repeatable(&self) -> bool {
        let is_keyed =
            || self.headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("Idempotency-Key"));
        // On an open interactive transaction, everything but running steps is idempotent.
        let ends_txn = || self.path.starts_with("/v1/txns/") && !self.path.ends_with("/ops");
        !self.body.is_read_once() && (!self.is_write() || is_keyed() || ends_txn())
    }
}

/// Percent-encodes `text` as a path segment or query value.
#[must_use]
pub fn path_segment(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}
