//! Measures a query's range, to learn how many lookups cost less than scanning it.
//!
//! PD knows only the sizes of whole Regions, and many prefixes are smaller than one. Their keys are
//! counted, but only as far as the decision needs, and the count serves other queries for a while.
use super::{Queries, Query, ScanCost};
use crate::{CallOptions, ServiceError};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use troupe_coprocessor::{IndexChoice, Plan};
use troupe_types::{KeyRange, Moment};

/// The fixed costs of scanning a row and of finding it through an index, in bytes of a document
/// that take as long to read and parse.
const SCAN_COST_BYTES: u64 = 250;
const LOOKUP_COST_BYTES: u64 = 4500;
/// A count returns one row in this many. A limit on those then makes it stop at about the right place.
const SAMPLE_ROWS: u64 = 32;
const MEASURE_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_AGE: Duration = Duration::from_secs(10);
/// Maximum number of ranges whose size a node remembers.
const MAX_RANGES: usize = 128;

#[derive(Clone, Copy)]
struct Size {
    /// A lower bound, unless `is_exact`. It includes old versions, which a scan must step over.
    rows: u64,
    is_exact: bool,
    /// The average size of the first rows.
    row_bytes: u64,
    expires: Moment,
}

impl Size {
    /// Returns how many lookups cost as much as a scan.
    fn lookups(self) -> u64 {
        self.rows.saturating_mul(SCAN_COST_BYTES + self.row_bytes)
            / (LOOKUP_COST_BYTES + self.row_bytes)
    }

    /// The inverse of [`Size::lookups`].
    fn rows_for(self, lookups: u64) -> u64 {
        (lookups * (LOOKUP_COST_BYTES + self.row_bytes)).div_ceil(SCAN_COST_BYTES + self.row_bytes)
    }

    fn exceeds(self, limit: ScanCost) -> bool {
        self.rows > limit.rows || self.rows.saturating_mul(self.row_bytes) > limit.bytes
    }
}

/// The sizes of the ranges that were measured recently.
#[derive(Default)]
pub(super) struct Sizes(Mutex<BTreeMap<KeyRange, Size>>);

impl Sizes {
    fn get(&self, range: &KeyRange, now: Moment) -> Option<Size> {
        self.0.lock().get(range).copied().filter(|size| now < size.expires)
    }

    fn insert(&self, range: &KeyRange, size: Size, now: Moment) {
        let mut sizes = self.0.lock();
        sizes.retain(|_, size| now < size.expires);
        if sizes.len() < MAX_RANGES || sizes.contains_key(range) {
            sizes.insert(range.clone(), size);
        }
    }
}

impl Query {
    fn passed_rows(&self) -> u64 {
        self.scanned_rows() + self.stats.lock().skipped_rows
    }
}

impl Queries {
    /// Returns how many of `wanted` lookups cost less than scanning the range of `query`.
    pub(super) async fn affordable_lookups(
        &self,
        wanted: u64,
        query: &Query,
        options: &CallOptions,
    ) -> u64 {
        let now = self.client.now();
        let size = match self.sizes.get(&query.range, now) {
            Some(size) if size.is_exact || size.lookups() >= wanted => size,
            known => {
                let timeout = MEASURE_TIMEOUT.min(options.deadline.since(now) / 4);
                let options = &self.client.with_timeout(timeout, options);
                // Boxed, so that the futures of all other queries stay small.
                let measured = Box::pin(self.measure(known, wanted, query, options)).await;
                // A scan would meet the same lock or unavailable Region, which the index may avoid.
                let size = measured.unwrap_or(Size {
                    rows: u64::MAX,
                    is_exact: false,
                    row_bytes: 0,
                    expires: now.after(MAX_AGE),
                });
                self.sizes.insert(&query.range, size, now);
                size
            }
        };
        if size.exceeds(query.max_cost) { wanted } else { size.lookups().min(wanted) }
    }

    /// Returns a size that is exact, or large enough for `lookups`.
    async fn measure(
        &self,
        known: Option<Size>,
        lookups: u64,
        query: &Query,
        options: &CallOptions,
    ) -> Result<Size, ServiceError> {
        let size = match known {
            Some(size) => size,
            None => self.estimate_size(query, options).await?,
        };
        let needed = size.rows_for(lookups);
        if size.rows >= needed {
            return Ok(size);
        }
        let limit = needed.div_ceil(SAMPLE_ROWS);
        let plan = Plan { sample: Some(1.0 / SAMPLE_ROWS as f64), ..first_rows("true", limit) };
        let count = self.scan_start(plan, needed, query, options).await?;
        let sampled = count.merger.lock().take(u64::MAX).len() as u64;
        let is_exact = count.is_done() && sampled < limit;
        let rows = count.passed_rows().max(if is_exact { size.rows } else { needed });
        Ok(Size { rows, is_exact, ..size })
    }

    /// Reads the first batch of documents, and asks PD about the Regions inside the range.
    async fn estimate_size(
        &self,
        query: &Query,
        options: &CallOptions,
    ) -> Result<Size, ServiceError> {
        let (start, routes) = futures::join!(
            self.scan_start(first_rows("value == null", 1), 1, query, options),
            self.routes(query.range.clone(), options)
        );
        let start = start?;
        let bytes = start.stats.lock().scanned_bytes;
        Ok(Size {
            rows: ScanCost::estimate(&query.range, &routes).rows.max(start.passed_rows()),
            is_exact: false,
            row_bytes: bytes / start.scanned_rows().max(1),
            expires: self.client.now().after(MAX_AGE),
        })
    }

    /// Runs `plan` over the range of `query`, until it is complete or has passed `rows`.
    async fn scan_start(
        &self,
        plan: Plan,
        rows: u64,
        query: &Query,
        options: &CallOptions,
    ) -> Result<Query, ServiceError> {
        let Query { range, max_cost, read_ts, .. } = query;
        let mut scan =
            self.prepare(range.clone(), plan, None, *max_cost, *read_ts, options).await?;
        scan.parts.scan(range, self.reader.context(*read_ts));
        while scan.passed_rows() < rows && !scan.is_complete() {
            self.run_tasks(&mut scan, options).await?;
            self.merge(&mut scan, options).await?;
        }
        Ok(scan)
    }
}

/// A cached result would not tell how much was scanned for it.
fn first_rows(column: &str, limit: u64) -> Plan {
    Plan {
        select: vec![column.to_owned()],
        limit: Some(limit),
        index: IndexChoice::None,
        skips_cache: true,
        ..Plan::default()
    }
}
