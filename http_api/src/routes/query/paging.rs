//! The cursor of a query. It treats the result as a listing whose keys are bookmarks, under a prefix
//! that identifies the query.
use crate::error::Problem;
use crate::gate::call::Call;
use std::num::NonZeroU64;
use troupe_actors::client::kv_service::Query;
use troupe_coprocessor::{Bookmark, IndexChoice, Page, Plan};
use troupe_json::cursor::{self, ListingParams, Place};
use troupe_types::raw_value::value_hash;
use troupe_types::{ClusterId, Code, KeyRange, Timestamp, codec};

/// The page that a request asks for.
pub(super) struct Paging {
    pub(super) page: Page,
    /// The snapshot of the earlier pages.
    pub(super) read_ts: Option<Timestamp>,
    cluster: ClusterId,
    listing: ListingParams,
}

impl Paging {
    /// Returns `None` if the request is for the whole result.
    pub(super) fn read(
        call: &Call,
        page_size: Option<u64>,
        cursor: Option<&str>,
        range: &KeyRange,
        plan: &Plan,
    ) -> Result<Option<Self>, Problem> {
        let size = match (page_size, cursor) {
            (None, None) => return Ok(None),
            (None, Some(_)) => Err("`cursor` needs `page_size`"),
            (Some(size), _) => NonZeroU64::new(size).ok_or("`page_size` must be at least 1"),
        };
        let size = size.map_err(|detail| Problem::new(Code::PlanInvalid, detail))?;
        let (cluster, listing) = (call.state.parts.cluster, listing(range, plan));
        let place = cursor.map(|text| cursor::decode(cluster, &listing, text)).transpose()?;
        let start = match &place {
            Some(place) => {
                let bookmark = place.rest.start.strip_prefix(&listing.range.start[..]);
                bookmark.and_then(Bookmark::decode).ok_or_else(|| {
                    let detail = "the cursor is malformed; start again without a cursor";
                    Problem::new(Code::BadCursor, detail)
                })?
            }
            None => Bookmark::default(),
        };
        let read_ts = place.map(|it| it.read_ts);
        Ok(Some(Self { page: Page { start, size }, read_ts, cluster, listing }))
    }

    pub(super) fn next_cursor(&self, query: &Query) -> Option<String> {
        let KeyRange { start: prefix, end } = &self.listing.range;
        let start = [&prefix[..], &query.next_page()?.encode()[..]].concat();
        let place = Place { rest: KeyRange::new(start, end.clone()), read_ts: query.read_ts() };
        Some(cursor::encode(self.cluster, &self.listing, &place))
    }
}

/// Indexes and caches do not change the result, so each page may choose its own.
fn listing(range: &KeyRange, plan: &Plan) -> ListingParams {
    let plan = Plan { index: IndexChoice::Automatic, skips_cache: false, ..plan.clone() };
    let hash = value_hash(&codec::encode(&(range, plan)));
    ListingParams { range: KeyRange::prefix(&[&b"q"[..], &hash.to_be_bytes()].concat()), flags: 0 }
}
