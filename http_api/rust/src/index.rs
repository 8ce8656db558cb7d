//! Secondary indexes.
use crate::client::{Client, parse, post};
use crate::error::{Error, Result};
use crate::http::{ApiRequest, Method, Safety, path_segment};
use crate::row::encoded;
use serde::Deserialize;
use serde_json::Value;
use std::time::Duration;
use troupe_json::indexes::IndexBody;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The definition of an index.
#[derive(Debug)]
#[must_use]
pub struct Index(IndexBody);

impl Index {
    /// Indexes `fields`, such as `json.email`, of the documents under `prefix`.
    pub fn on(prefix: impl AsRef<[u8]>, fields: impl IntoIterator<Item: Into<String>>) -> Self {
        let fields = fields.into_iter().map(Into::into).collect();
        Self(IndexBody { prefix: encoded(prefix), fields, unique: false })
    }

    /// Refuses a write that gives two documents the same values, with `ALREADY_EXISTS`.
    pub fn unique(self) -> Self {
        Self(IndexBody { unique: true, ..self.0 })
    }
}

impl Client {
    /// Creates an index unless it exists, and waits until it is ready, however long that takes.
    pub async fn create_index(&self, name: &str, index: &Index) -> Result<()> {
        #[derive(Deserialize)]
        struct Progress {
            state: String,
            duplicate: Option<Value>,
        }
        let path = format!("/v1/indexes/{}", path_segment(name));
        let create = ApiRequest { method: Method::PUT, ..post(&path, &index.0)? };
        let mut progress: Progress = parse(&self.send(&create, Safety::Repeatable).await?)?;
        while progress.state == "building" {
            tokio::time::sleep(POLL_INTERVAL).await;
            progress =
                self.request(&ApiRequest::get(&path)).await.map_err(|error| match error {
                    // The index exists, so this call has had an effect.
                    Error::Unavailable(last) => {
                        Error::OutcomeUnknown { last, idempotency_key: None, txn: None }
                    }
                    other => other,
                })?;
        }
        let why = match progress.duplicate {
            _ if progress.state == "ready" => return Ok(()),
            Some(duplicate) => format!("two documents have the same value: {duplicate}"),
            None => "it was dropped".to_owned(),
        };
        Err(Error::IndexFailed(format!("index {name} could not be built: {why}")))
    }
}
