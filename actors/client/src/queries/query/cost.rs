//! Limits how much a query may scan.
use crate::ServiceError;
use troupe_types::pd::RegionRoute;
use troupe_types::{Code, KeyRange};

/// What an old version or a deleted row counts towards a user's limit on bytes.
pub(super) const SKIPPED_ROW_BYTES: u64 = 64;

/// An amount of data to scan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScanCost {
    pub rows: u64,
    /// Total size of the keys and values.
    pub bytes: u64,
}

impl ScanCost {
    /// Adds up PD's estimates. A Region that reaches beyond `range` is left out, because the part
    /// inside may be empty.
    pub(super) fn estimate(range: &KeyRange, routes: &[RegionRoute]) -> Self {
        let inside = || routes.iter().filter(|route| range.covers(&route.region.range));
        Self {
            rows: inside().map(|route| route.approximate_keys).sum(),
            bytes: inside().map(|route| route.approximate_bytes).sum(),
        }
    }

    /// Fails if this exceeds `limit`. `verb` says whether the cost is estimated or has been incurred.
    pub(super) fn check(self, limit: Self, verb: &str) -> Result<(), ServiceError> {
        let Self { rows, bytes } = self;
        let exceeded = if rows > limit.rows {
            format!("{} rows (limits.query-rows)", limit.rows)
        } else if bytes > limit.bytes {
            format!("{} bytes (limits.query-bytes)", limit.bytes)
        } else {
            return Ok(());
        };
        let detail = format!(
            "the query {verb} {rows} rows and {bytes} bytes, but the limit is {exceeded}; narrow its range"
        );
        Err(ServiceError::new(Code::PlanTooCostly, detail))
    }
}
