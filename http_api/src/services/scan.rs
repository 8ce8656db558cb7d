//! Scans a range page by page, and resumes a scan from a cursor.
use crate::error::Problem;
use crate::gate::call::Call;
use crate::json::bytes::Enc;
use crate::json::strict::in_range;
use crate::json::txn::when::When;
use crate::services::folders::Folders;
use crate::services::range::Bounds;
use crate::services::space::{Page, Space};
use crate::services::txn::moment;
use troupe_actors::client::kv_service::ScanOptions;
use troupe_json::cursor::{self, ListingParams, Place, flags};
use troupe_types::{Code, Key, Timestamp};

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
    pub listing: ListingParams,
    /// Maximum number of rows, if the request set one.
    pub limit: Option<u64>,
    pub enc: Enc,
    /// Set for a listing by delimiter.
    pub folders: Option<Folders>,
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
        params: ScanParams,
    ) -> Result<Self, Problem> {
        Self::by_delimiter(call, space, bounds, params, None).await
    }

    /// Like [`Scan::new`], but groups keys into folders if there is a `delimiter`.
    pub async fn by_delimiter(
        call: &Call,
        space: Space,
        bounds: &Bounds,
        params: ScanParams,
        delimiter: Option<Key>,
    ) -> Result<Self, Problem> {
        let folders = delimiter.map(|it| Folders::new(call, space, bounds, it)).transpose()?;
        let flags = flags::of(params.reverse, params.keys_only);
        let listing = ListingParams { range: bounds.stored(call, space)?, flags };
        let place = match params.cursor {
            Some(text) => {
                let more = folders.as_ref().map(Folders::binding).unwrap_or_default();
                let place = cursor::decode_with(call.state.parts.cluster, &listing, &more, &text)?;
                check_moment(call, place.read_ts, params.at)?;
                place
            }
            None => Place { rest: listing.range.clone(), read_ts: read_ts(call, params.at).await? },
        };
        Ok(Self { space, place, listing, limit: params.limit, enc: params.enc, folders })
    }

    /// Returns whether the scan is in descending key order.
    #[must_use]
    pub fn reverse(&self) -> bool {
        self.listing.flags & flags::REVERSE != 0
    }

    /// Returns whether values are omitted.
    #[must_use]
    pub fn keys_only(&self) -> bool {
        self.listing.flags & flags::KEYS_ONLY != 0
    }

    /// Reads the page for a paginated response, within the configured limits.
    ///
    /// # Errors
    /// `BAD_PARAMETER` if `limit` is out of range, or any error from the service layer.
    pub async fn first_page(&self, call: &Call) -> Result<Page, Problem> {
        self.space.scan(call, &self.place, self.first_options(call)?).await
    }

    /// Like [`Scan::first_page`], and returns the stored folders if the scan has a delimiter.
    pub async fn first_listing(&self, call: &Call) -> Result<(Page, Option<Vec<Key>>), Problem> {
        let Some(folders) = &self.folders else { return Ok((self.first_page(call).await?, None)) };
        let listing = folders.page(call, self.space, self.place.clone(), self.first_options(call)?);
        // Boxed, so that other scans do not carry its state.
        Box::pin(listing).await.map(|(page, folders)| (page, Some(folders)))
    }

    fn first_options(&self, call: &Call) -> Result<ScanOptions, Problem> {
        let limits = &call.state.parts.config.limits;
        let limit = match self.limit {
            Some(limit) => in_range("limit", Some(limit), 1, limits.scan_rows_max as u64)?,
            None => limits.scan_rows_default as u64,
        };
        Ok(self.options(limit, limits.scan_bytes.bytes()))
    }

    /// Reads the page that starts at [`Scan::place`].
    pub async fn page(&self, call: &Call, limit: u64, max_bytes: u64) -> Result<Page, Problem> {
        self.space.scan(call, &self.place, self.options(limit, max_bytes)).await
    }

    fn options(&self, limit: u64, max_bytes: u64) -> ScanOptions {
        ScanOptions {
            limit: u32::try_from(limit).unwrap_or(u32::MAX),
            max_bytes,
            reverse: self.reverse(),
            keys_only: self.keys_only(),
        }
    }

    /// Returns a cursor that resumes this scan at `place`.
    #[must_use]
    pub fn cursor(&self, call: &Call, place: &Place) -> String {
        let more = self.folders.as_ref().map(Folders::binding).unwrap_or_default();
        cursor::encode_with(call.state.parts.cluster, &self.listing, &more, place)
    }
}

/// Checks that `at`, if given, agrees with the cursor's timestamp. An age always passes: it resolves
/// differently each time, and the cursor records what it meant when the scan began.
pub(crate) fn check_moment(
    call: &Call,
    read_ts: Timestamp,
    at: Option<When>,
) -> Result<(), Problem> {
    let at = at.map(|at| moment::shifted(call, "at", at)).transpose()?;
    if at.is_none_or(|when| moment::matches_time(read_ts, when)) {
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
