//! The two key spaces, and how they differ.
//!
//! | | raw (`/v1/raw`) | transactional (`/v1/kv`) |
//! |---|---|---|
//! | a read sees | the current rows | a snapshot, optionally `at` an earlier time |
//! | a write is | one command per Region | one transaction |
//! | the etag is | the value's hash, in hexadecimal | the version, in decimal |
//! | rows expire by | the node's clock | the timestamp oracle's clock |
//!
//! [`Space`] hides these differences, except for writes, whose guarantees and responses differ too
//! much. The gate rejects `at`, `lease` and `Idempotency-Key` on raw operations, so a handler that
//! serves both spaces can parse them unconditionally.
use crate::error::Problem;
use crate::gate::body::Body;
use crate::gate::call::Call;
use crate::json::strict::hex64;
use crate::json::txn::numbers::digits;
use crate::operation::ResourceOps;
use actix_web::dev::Payload;
use actix_web::http::header::HeaderValue;
use actix_web::{FromRequest, HttpRequest};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use std::convert::Infallible;
use std::future::{Ready, ready};
use troupe_actors::client::kv_service::{
    CallOptions, ScanOptions, ServedBy, ServiceError, StoppedBy,
};
use troupe_json::cursor::Place;
use troupe_types::command::RawRow;
use troupe_types::key::{raw_key, raw_range, txn_key, txn_range};
use troupe_types::raw_value::value_hash;
use troupe_types::txn::TxnRow;
use troupe_types::{Footprint, Key, KeyRange, Timestamp, UnixMillis};

/// A key space. The two spaces share no keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Space {
    /// Unversioned rows.
    Raw,
    /// Versioned rows, written by transactions.
    Txn,
}

impl Space {
    /// Converts a user key to a stored key in the request's keyspace.
    #[must_use]
    pub fn key(self, call: &Call, user_key: &[u8]) -> Key {
        match self {
            Self::Raw => raw_key(call.keyspace, user_key),
            Self::Txn => txn_key(call.keyspace, user_key),
        }
    }

    /// Converts the user key range `[start, end)` likewise. An empty `end` is unbounded.
    #[must_use]
    pub fn range(self, call: &Call, start: &[u8], end: &[u8]) -> KeyRange {
        match self {
            Self::Raw => raw_range(call.keyspace, start, end),
            Self::Txn => txn_range(call.keyspace, start, end),
        }
    }

    /// Valid values of the `space` parameter.
    pub const NAMES: &[&str] = &["kv", "raw"];

    /// Parses the value of the `space` parameter.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "raw" => Some(Self::Raw),
            "kv" => Some(Self::Txn),
            _ => None,
        }
    }

    /// Returns the name used in messages.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Raw => "the raw space",
            Self::Txn => "the transactional space",
        }
    }

    /// Returns the current time on the clock by which rows expire.
    #[must_use]
    pub fn now(self, call: &Call) -> UnixMillis {
        match self {
            Self::Raw => call.state.parts.env.clock.unix(),
            Self::Txn => call.service().cluster_time(),
        }
    }

    /// Returns how far [`Space::now`] is ahead of the dates in imports and exports.
    pub(crate) fn shift_ms(self, call: &Call) -> u64 {
        match self {
            Self::Raw => 0,
            Self::Txn => call.shift().ms,
        }
    }

    /// Returns the etag of `row`.
    #[must_use]
    pub fn etag(self, row: &Row) -> u64 {
        match self {
            Self::Raw => value_hash(&row.value),
            Self::Txn => row.version.get(),
        }
    }

    /// Formats an etag for the `ETag` header.
    #[must_use]
    pub fn etag_header(self, etag: u64) -> HeaderValue {
        let text = match self {
            Self::Raw => format!("\"{etag:016x}\""),
            Self::Txn => format!("\"{etag}\""),
        };
        HeaderValue::try_from(text).expect("invariant: digits in quotes")
    }

    /// Parses an etag without its quotes.
    ///
    /// # Errors
    /// A description of the expected format.
    pub fn parse_etag(self, text: &str) -> Result<u64, &'static str> {
        match self {
            Self::Raw => hex64(text).ok_or("one etag: 16 hexadecimal digits in quotes"),
            Self::Txn => digits(text)
                .filter(|version| *version > 0)
                .ok_or("one version: a decimal number in quotes"),
        }
    }

    /// Decodes a JSON body that has more fields in the transactional space. A raw body is decoded
    /// as `Raw` first, so that those fields are rejected.
    ///
    /// # Errors
    /// As [`Call::json`].
    pub async fn json<Raw, Txn>(self, call: &Call, body: Body) -> Result<Txn, Problem>
    where
        Raw: DeserializeOwned + Send + 'static + Into<Txn>,
        Txn: DeserializeOwned + Send + 'static,
    {
        match self {
            Self::Raw => call.json(body).await.map(Raw::into),
            Self::Txn => call.json(body).await,
        }
    }

    /// Reads the row for a user key, and returns it with the replica that served it.
    pub async fn get(
        self,
        call: &Call,
        user_key: &[u8],
        at: Option<Timestamp>,
        options: &CallOptions,
    ) -> Result<(Option<Row>, ServedBy), ServiceError> {
        let key = self.key(call, user_key);
        match self {
            Self::Raw => {
                let (row, by) = call.service().raw_get(key, options).await?;
                Ok((row.map(Row::from), by))
            }
            Self::Txn => {
                let (row, by) = call.service().txn_get(key, at, options).await?;
                Ok((row.map(Row::from), by))
            }
        }
    }

    /// Reads the page that starts at `place`. Its rows stay charged to the request.
    pub async fn scan(
        self,
        call: &Call,
        place: &Place,
        scan: ScanOptions,
    ) -> Result<Page, Problem> {
        let (service, range) = (call.service(), || place.rest.clone());
        let (rows, rest, stopped_by, read_ts) = match self {
            Self::Raw => {
                let read = async |_, options| service.raw_scan(range(), scan, &options).await;
                let (page, _) = call.read_at(None, read).await?;
                page.memory.keep();
                let rows = page.rows.into_iter().map(Row::from).collect();
                (rows, page.rest, page.stopped_by, Timestamp::ZERO)
            }
            Self::Txn => {
                let at = Some(place.read_ts).filter(|at| *at != Timestamp::ZERO);
                let read = async |at, options| service.txn_scan(range(), scan, at, &options).await;
                let (page, _) = call.read_at(at, read).await?;
                page.memory.keep();
                let rows = page.rows.into_iter().map(Row::from).collect();
                (rows, page.rest, page.stopped_by, page.read_ts)
            }
        };
        Ok(Page { rows, next: rest.map(|rest| Place { rest, read_ts }), stopped_by, read_ts })
    }
}

/// Tells a handler which space its route belongs to.
impl FromRequest for Space {
    type Error = Infallible;
    type Future = Ready<Result<Self, Infallible>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        let is_raw = ResourceOps::of(request).path().starts_with("/v1/raw/");
        ready(Ok(if is_raw { Self::Raw } else { Self::Txn }))
    }
}

/// A row from either key space.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// Stored key.
    pub key: Key,
    pub value: Bytes,
    /// Commit timestamp; 0 in the raw space.
    pub version: Timestamp,
    /// `None` if the row never expires.
    pub expires_at: Option<UnixMillis>,
}

impl From<RawRow> for Row {
    fn from(row: RawRow) -> Self {
        let RawRow { key, value, expires_at } = row;
        Self { key, value, version: Timestamp::ZERO, expires_at }
    }
}

impl From<TxnRow> for Row {
    fn from(row: TxnRow) -> Self {
        let TxnRow { key, value, commit_ts, expires_at } = row;
        Self { key, value, version: commit_ts, expires_at }
    }
}

impl Footprint for Row {
    fn footprint(&self) -> u64 {
        self.key.footprint() + self.value.len() as u64
    }
}

impl Row {
    /// Converts to a raw row, dropping the version.
    #[must_use]
    pub fn raw(self) -> RawRow {
        RawRow { key: self.key, value: self.value, expires_at: self.expires_at }
    }

    /// Converts to a transactional row.
    #[must_use]
    pub fn txn(self) -> TxnRow {
        let Self { key, value, version, expires_at } = self;
        TxnRow { key, value, commit_ts: version, expires_at }
    }
}

/// One page of a scan.
pub struct Page {
    /// In scan order.
    pub rows: Vec<Row>,
    /// Where the next page begins; `None` at the end.
    pub next: Option<Place>,
    pub stopped_by: StoppedBy,
    /// Timestamp of the read; 0 in the raw space.
    pub read_ts: Timestamp,
}
