//! Pagination for lists: `limit` and `cursor` in the request, `next_cursor` in the response.
use crate::error::Problem;
use crate::gate::call::Call;
use crate::operation::{Param, ParamType, query};
use troupe_json::cursor::{self, ListingParams, Place};
use troupe_types::{ClusterId, KeyRange};

const DEFAULT_LIMIT: u64 = 100;
const MAX_LIMIT: u64 = 1000;

pub(super) const LIMIT: Param = query(
    "limit",
    ParamType::Range(1, MAX_LIMIT),
    "Maximum number of items, up to 1000. Default: 100.",
);
pub(super) const CURSOR: Param =
    query("cursor", ParamType::Text, "`next_cursor` of the previous page.");

pub(super) fn limit(call: &Call) -> Result<u32, Problem> {
    let limit = call.query.number("limit", 1, MAX_LIMIT)?.unwrap_or(DEFAULT_LIMIT);
    Ok(u32::try_from(limit).unwrap_or(1))
}

/// The requested page of a list.
pub(super) struct Page {
    cluster: ClusterId,
    list: ListingParams,
    /// Maximum number of items.
    pub(super) limit: u32,
    /// The range remaining after earlier pages; `None` for the first page.
    pub(super) rest: Option<KeyRange>,
}

impl Page {
    /// Parses `limit` and `cursor`. The cursor must have been issued for the same `list`.
    pub(super) fn requested(call: &Call, list: ListingParams) -> Result<Self, Problem> {
        let limit = limit(call)?;
        let cluster = call.state.parts.cluster;
        let place = call.query.get("cursor").map(|text| cursor::decode(cluster, &list, text));
        let rest = place.transpose()?.map(|place| place.rest);
        Ok(Self { cluster, list, limit, rest })
    }

    /// Returns the key range of this and all later pages.
    pub(super) fn range(&self) -> KeyRange {
        self.rest.as_ref().unwrap_or(&self.list.range).clone()
    }

    /// Returns a cursor for the remaining range, if there is one.
    pub(super) fn next_cursor(&self, rest: Option<KeyRange>) -> Option<String> {
        rest.map(|rest| cursor::encode(self.cluster, &self.list, &Place::new(rest)))
    }
}
