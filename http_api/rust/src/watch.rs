//! Watches, as streams that resume on any node.
use crate::client::{Client, bad_response, lacks};
use crate::error::{Error, Result};
use crate::http::{ApiRequest, LAST_ID};
use crate::row::{Decoded, Row};
use crate::scan::{Items, Scan};
use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use serde::Deserialize;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use troupe_json::txn::numbers::{DecimalIn, digits};

/// The changes to follow.
#[derive(Clone, Debug)]
#[must_use]
pub struct Watch {
    bytes: Vec<u8>,
    is_prefix: bool,
    after: Option<String>,
    initial: bool,
    with_old: bool,
}

impl Watch {
    /// Follows the keys that begin with `prefix`, from now on.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Self {
        let bytes = prefix.as_ref().to_vec();
        Self { bytes, is_prefix: true, after: None, initial: false, with_old: false }
    }

    /// Follows one key, from now on.
    pub fn key(key: impl AsRef<[u8]>) -> Self {
        Self { is_prefix: false, ..Self::prefix(key) }
    }

    /// Starts after a version, or after an [`Events::position`].
    pub fn after(self, position: impl ToString) -> Self {
        Self { after: Some(position.to_string()), ..self }
    }

    /// Begins with the rows that exist at the start.
    pub fn initial(self) -> Self {
        Self { initial: true, ..self }
    }

    /// Includes each key's previous value.
    pub fn with_old(self) -> Self {
        Self { with_old: true, ..self }
    }
}

/// What has happened to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum EventKind {
    /// It existed at the start of a watch with [`Watch::initial`].
    Row,
    Put,
    Delete,
    /// Its expired value was removed, which comes later than the expiry.
    Expire,
    /// A kind that only a newer client knows.
    #[serde(other)]
    Other,
}

/// A change to a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    pub kind: EventKind,
    pub key: Bytes,
    pub value: Option<Bytes>,
    /// The previous value, with [`Watch::with_old`].
    pub old: Option<Bytes>,
    pub version: u64,
}

/// Every change once, ordered by version and then by key. The stream ends only after an error.
pub struct Events {
    items: Items<Item>,
    position: Option<String>,
}

/// An event, the position after it, or both.
type Item = (Option<Event>, Option<String>);

impl Events {
    /// Returns what to pass to [`Watch::after`] to continue in another watch. It is `None` during the initial rows.
    #[must_use]
    pub fn position(&self) -> Option<&str> {
        self.position.as_deref()
    }
}

impl Stream for Events {
    type Item = Result<Event>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while let Some((event, position)) = ready!(self.items.poll_next_unpin(context)?) {
            self.position = position.or(self.position.take());
            if let Some(event) = event {
                return Poll::Ready(Some(Ok(event)));
            }
        }
        Poll::Ready(None)
    }
}

impl Client {
    /// Starts a watch. It gets every change that commits after this call has returned.
    ///
    /// The stream connects when it is first polled, so that is when a position that is too old fails.
    pub async fn watch(&self, watch: Watch) -> Result<Events> {
        // With a fixed start, a connection that breaks before its first event leaves no gap.
        let start = match watch.after.clone() {
            Some(position) => position,
            None => self.timestamp().await?.to_string(),
        };
        let rows = match (digits(&start), start.split_once('.').and_then(|it| digits(it.0))) {
            (Some(version), _) if watch.initial => self.initial_rows(&watch, version),
            (Some(_), _) | (_, Some(_)) if !watch.initial => stream::empty().boxed(),
            _ => {
                let rule = "a watch starts after a version or, without `initial`, after a position";
                return Err(Error::Invalid(format!("{rule}; `{start}` is neither")));
            }
        };
        let selects =
            Some(hex::encode(&watch.bytes)).filter(|it| !it.is_empty() || !watch.is_prefix);
        let request = ApiRequest::get("/v1/watch")
            .with_optional(if watch.is_prefix { "prefix" } else { "key" }, selects)
            .with_query("kenc", "hex")
            .with_query("old", watch.with_old)
            // Frequent marks tell an idle watch from a dead node.
            .with_query("progress", "1s")
            .with_header(LAST_ID, &start);
        self.choose_node().await;
        let changes = self.connection.clone().follow(request).map(|line| item(&line?));
        let position = (!watch.initial).then(|| start.clone());
        let rows = rows.map_ok(|row| (Some(existing(row)), None));
        let items = rows.chain(stream::iter([Ok((None, Some(start)))])).chain(changes);
        // Changes must not follow rows that have broken off.
        let items = stream::try_unfold(items.boxed(), |mut items| async move {
            Ok(items.try_next().await?.map(|item| (item, items)))
        });
        Ok(Events { items: items.boxed(), position })
    }

    /// Unlike the rows of the API's own `initial`, a scan can continue on another node.
    fn initial_rows(&self, watch: &Watch, version: u64) -> Items<Row> {
        if watch.is_prefix {
            return self.scan(Scan::prefix(&watch.bytes).at(version));
        }
        let (client, key) = (self.clone(), watch.bytes.clone());
        let found = async move { Ok(client.get_all([key], Some(version)).await?.pop().flatten()) };
        stream::once(found).try_filter_map(|row| std::future::ready(Ok(row))).boxed()
    }
}

fn existing(row: Row) -> Event {
    let version = row.version.unwrap_or_default();
    Event { kind: EventKind::Row, key: row.key, value: Some(row.value), old: None, version }
}

fn item(line: &[u8]) -> Result<Item> {
    #[derive(Deserialize)]
    struct Line {
        #[serde(rename = "type")]
        kind: EventKind,
        key: Option<Decoded>,
        value: Option<Decoded>,
        old: Option<Decoded>,
        ts: Option<DecimalIn>,
        id: Option<String>,
    }
    let Line { kind, key, value, old, ts, id } =
        serde_json::from_slice(line).map_err(bad_response)?;
    let Some(Decoded(key)) = key else { return Ok((None, id)) };
    let (value, old) = (value.map(|it| it.0), old.map(|it| it.0));
    let version = ts.ok_or_else(|| lacks("a version"))?.0;
    Ok((Some(Event { kind, key, value, old, version }), id))
}
