//! Scan logic shared by both key spaces: pages, cursors and rows.
use crate::cursor::{self, ListingParams, Place, flags};
use crate::error::Problem;
use crate::gate::call::Call;
use crate::json::bytes::Enc;
use crate::json::strict::in_range;
use crate::json::txn::when::When;
use crate::range::Bounds;
use crate::space::Space;
use crate::txn::moment;
use bytes::Bytes;
use troupe_actors::kv_service::{ScanOptions, StoppedBy};
use troupe_types::command::RawRow;
use troupe_types::txn::TxnRow;
use troupe_types::{Code, Footprint, Key, KeyRange, Timestamp, UnixMillis};

/// Scan parameters other than the range.
#[derive(Debug)]
pub struct ScanParams {
    pub reverse: bool,
    pub keys_only: bool,
    pub cursor: Option<String>,
    /// Maximum number of rows.
    pub limit: Option<u64>,
    pub enc: Enc,
    /// Timestamp to read at; never given for the raw space.
    pub at: Option<When>,
}

/// A scan in progress.
pub struct Scan {
    pub space: Space,
    /// The remaining range and the read timestamp (0 if the first page has yet to choose one).
    pub place: Place,
    /// The original parameters, which cursors are bound to.
    pub question: ListingParams,
    /// Maximum number of rows, if the request set one.
    pub limit: Option<u64>,
    pub enc: Enc,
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
    /// Why the page ended.
    pub stopped_by: &'static str,
    /// Timestamp of the read; 0 in the raw space.
    pub read_ts: Timestamp,
}

impl Scan {
    /// Starts a scan of `space`, or resumes one from a cursor.
    ///
    /// # Errors
    /// `BAD_RANGE`, `BAD_CURSOR`, `TOO_LARGE`, `BAD_PARAMETER`, or a timestamp oracle error.
    pub async fn new(
        call: &Call,
        space: Space,
        bounds: &Bounds,
        asked: ScanParams,
    ) -> Result<Self, Problem> {
        let flags = flags::of(asked.reverse, asked.keys_only);
        let question = ListingParams { range: bounds.stored(call, space)?, flags };
        let place = match asked.cursor {
            Some(text) => {
                let place = cursor::decode(call.state.parts.cluster, &question, &text)?;
                check_moment(&place, asked.at)?;
                place
            }
            None => Place { rest: question.range.clone(), read_ts: read_ts(call, asked.at).await? },
        };
        Ok(Self { space, place, question, limit: asked.limit, enc: asked.enc })
    }

    /// Returns whether the scan is in descending key order.
    #[must_use]
    pub fn reverse(&self) -> bool {
        self.question.flags & flags::REVERSE != 0
    }

    /// Returns whether values are omitted.
    #[must_use]
    pub fn keys_only(&self) -> bool {
        self.question.flags & flags::KEYS_ONLY != 0
    }

    /// Reads the page for a paginated response, within the configured limits.
    ///
    /// # Errors
    /// `BAD_PARAMETER` if `limit` is out of range, or any error from the service layer.
    pub async fn first_page(&self, call: &Call) -> Result<Page, Problem> {
        let limits = &call.state.parts.config.limits;
        let limit = match self.limit {
            Some(limit) => in_range("limit", Some(limit), 1, limits.scan_rows_max as u64)?,
            None => limits.scan_rows_default as u64,
        };
        self.page(call, limit, limits.scan_bytes.bytes()).await
    }

    /// Reads the page that starts at [`Scan::place`].
    pub async fn page(&self, call: &Call, limit: u64, max_bytes: u64) -> Result<Page, Problem> {
        let options = ScanOptions {
            limit: u32::try_from(limit).unwrap_or(u32::MAX),
            max_bytes,
            reverse: self.reverse(),
            keys_only: self.keys_only(),
        };
        let (range, call_options) = (self.place.rest.clone(), call.options());
        let (rows, rest, stopped_by, read_ts) = match self.space {
            Space::Raw => {
                let page = call.service().raw_scan(range, options, &call_options).await?;
                page.memory.keep();
                let rows = page.rows.into_iter().map(Row::from).collect();
                (rows, page.rest, page.stopped_by, Timestamp::ZERO)
            }
            Space::Txn => {
                let at = Some(self.place.read_ts).filter(|at| *at != Timestamp::ZERO);
                let page = call.service().txn_scan(range, options, at, &call_options).await?;
                page.memory.keep();
                let rows = page.rows.into_iter().map(Row::from).collect();
                (rows, page.rest, page.stopped_by, page.read_ts)
            }
        };
        let next = rest.map(|rest: KeyRange| Place { rest, read_ts });
        Ok(Page { rows, next, stopped_by: reason(stopped_by), read_ts })
    }

    /// Returns a cursor that resumes this scan at `place`.
    #[must_use]
    pub fn cursor(&self, call: &Call, place: &Place) -> String {
        cursor::encode(call.state.parts.cluster, &self.question, place)
    }
}

/// Checks that `at`, if given, agrees with the cursor's timestamp. An age always passes: it resolves
/// differently each time, and the cursor records what it meant when the scan began.
fn check_moment(place: &Place, at: Option<When>) -> Result<(), Problem> {
    if at.is_none_or(|when| moment::matches_time(place.read_ts, when)) {
        return Ok(());
    }
    let detail = "the cursor cannot be used: it belongs to a scan with a different `at`";
    Err(Problem::new(Code::BadCursor, detail))
}

async fn read_ts(call: &Call, at: Option<When>) -> Result<Timestamp, Problem> {
    match at {
        Some(when) => moment::resolve(call, "at", when, &call.options()).await,
        None => Ok(Timestamp::ZERO),
    }
}

fn reason(stopped_by: StoppedBy) -> &'static str {
    match stopped_by {
        StoppedBy::End => "end",
        StoppedBy::Limit => "limit",
        StoppedBy::Bytes => "bytes",
        StoppedBy::Time => "time",
    }
}
