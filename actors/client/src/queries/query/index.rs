//! Decides which index a query uses, and reads its entries.
//!
//! There are no statistics on values. The query reads a candidate's entries while looking up their
//! documents would cost less than [scanning its range](super::size), up to some 15,000. If that is not
//! enough, it moves on to the next candidate, and finally scans.
use super::core::Parts;
use super::cost::SKIPPED_ROW_BYTES;
use super::{Queries, Query, ScanCost};
use crate::queries::indexes::CatalogCopy;
use crate::routing::Causes;
use crate::{CallOptions, ScanOptions, ServiceError};
use troupe_coprocessor::index::{IndexScan, Use};
use troupe_coprocessor::{Executor, IndexChoice};
use troupe_storage::mvcc::scan::MAX_SKIPPED;
use troupe_types::access::{Level, Need};
use troupe_types::command::SMALL_READ;
use troupe_types::footprint::ITEM_BYTES;
use troupe_types::pd::PdRequest;
use troupe_types::pd::indexes::{Index, IndexState};
use troupe_types::request::Consistency;
use troupe_types::{Code, Footprint, Key, KeyRange, Timestamp};

/// The memory for the keys that are looked up together. It starts small, for a query that stops early.
const MIN_CHUNK_BYTES: u64 = 8 << 10;
const MAX_CHUNK_BYTES: u64 = 2 << 20;
/// This many lookups cost less than measuring the range.
const FEW_ENTRIES: u64 = 128;
/// The cost of one lookup in scanned rows, with a margin for PD's estimates.
const LOOKUP_COST: u64 = 20;
/// A query stops trying indexes once it has stepped over this many deleted entries.
const MAX_DELETED_ENTRIES: u64 = 8 * MAX_SKIPPED;
/// Maximum number of entries per request.
const PAGE_ROWS: u64 = 1024;

/// The indexes that a query uses or may yet use.
pub(super) struct Indexes {
    /// `None` if the query scans its range.
    pub(super) current: Option<IndexScan>,
    /// The number of keys that `current` has provided, and the memory for them all.
    keys: u64,
    key_bytes: u64,
    max_chunk_bytes: u64,
    /// The memory for the rows that were not final after the last chunk, because they tie.
    tied_bytes: u64,
    /// The best is last.
    untried: Vec<IndexScan>,
    /// Provides the order of the result, in case that does not fit in memory.
    sorted: Option<IndexScan>,
}

impl Indexes {
    pub(super) fn new(candidates: Vec<IndexScan>) -> Self {
        let sorted = candidates.iter().find(|it| it.is_sorted()).cloned();
        let mut untried: Vec<_> =
            candidates.into_iter().rev().filter(|it| it.when != Use::IfOutOfMemory).collect();
        Self {
            current: untried.pop(),
            keys: 0,
            key_bytes: 0,
            max_chunk_bytes: MAX_CHUNK_BYTES,
            tied_bytes: 0,
            untried,
            sorted,
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        let scans = self.current.iter().chain(&self.untried).chain(&self.sorted);
        scans.flat_map(|scan| &scan.ranges).map(Footprint::footprint).sum()
    }
}

impl Query {
    /// If `error` is about memory, switches to an index with the order of the result, or to smaller chunks of it.
    pub(super) fn start_over_in_order(&mut self, error: ServiceError) -> Result<(), ServiceError> {
        let Indexes { current, sorted, max_chunk_bytes, tied_bytes, .. } = &mut self.indexes;
        let mut may_help =
            error.code == Code::PlanTooCostly && self.merger.lock().is_out_of_memory();
        if may_help && current.as_ref().is_some_and(IndexScan::is_sorted) {
            *max_chunk_bytes /= 16;
            may_help &=
                *max_chunk_bytes >= MIN_CHUNK_BYTES && *tied_bytes < self.merger.lock().bytes() / 2;
        }
        let mut sorted = sorted.clone().filter(|_| may_help).ok_or(error)?;
        sorted.when = Use::Always;
        self.start_over(Some(sorted));
        Ok(())
    }

    fn has_skipped_too_much(&self, scan: &IndexScan) -> bool {
        scan.when != Use::Always && self.stats.lock().skipped_rows >= MAX_DELETED_ENTRIES
    }

    fn start_over(&mut self, index: Option<IndexScan>) {
        (self.indexes.current, self.indexes.keys, self.indexes.key_bytes) = (index, 0, 0);
        self.parts = Parts::new(self.parts.is_streaming);
        self.merger.lock().start_over();
    }
}

impl Queries {
    /// Returns the indexes that have the documents of `range` at `ts`.
    pub(super) async fn readable_indexes(
        &self,
        choice: &IndexChoice,
        range: &KeyRange,
        ts: Timestamp,
        options: &CallOptions,
    ) -> Result<Vec<Index>, ServiceError> {
        let latest = self.catalog.latest();
        let is_stale = matches!(options.consistency, Consistency::Stale { .. });
        let copy = match choice {
            IndexChoice::None => return Ok(Vec::new()),
            // A stale read must work without PD, and the entries may be much further away than the documents.
            IndexChoice::Automatic if is_stale => return Ok(Vec::new()),
            IndexChoice::Named(_) if is_stale => latest,
            // The user may have seen on another node that the index is ready.
            IndexChoice::Named(name)
                if !latest.readable_at(ts).any(|it| it.definition.name == *name) =>
            {
                self.catalog.fetch(PdRequest::Catalog, ts, options).await?
            }
            IndexChoice::Named(_) | IndexChoice::Automatic => {
                self.catalog.valid_at(ts, options).await?
            }
        };
        if let IndexChoice::Named(name) = choice {
            check_named(&copy, name, ts, options)?;
        }
        Ok(copy.readable_at(ts).filter(|it| it.documents().covers(range)).cloned().collect())
    }

    /// Adds the next parts once the current ones are finished. After an error, the query is still valid.
    pub(super) async fn add_parts(
        &self,
        query: &mut Query,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let context = self.reader.context(query.read_ts);
        while let Some(mut scan) = query.indexes.current.clone() {
            let keys = match scan.when {
                Use::IfFewMatch => self.all_keys(&mut scan, query, options).await?,
                _ => self.next_keys(&mut scan, query, options).await?,
            };
            if let Some(mut keys) = keys {
                query.indexes.keys += keys.len() as u64;
                query.indexes.key_bytes += keys.footprint();
                keys.retain(|key| query.rest().contains(key));
                query.indexes.tied_bytes = query.merger.lock().bytes();
                query.indexes.current = Some(scan);
                query.parts.look_up(keys, context);
                return Ok(());
            }
            let next = query.indexes.untried.pop();
            query.start_over(next);
        }
        let rest = query.rest().clone();
        query.parts.scan(&rest, context);
        query.needs_estimate = !query.merger.lock().may_stop_early();
        Ok(())
    }

    /// Reads all entries before any document, and returns `None` if too many match. It may leave a
    /// rest that is known to be small.
    async fn all_keys(
        &self,
        scan: &mut IndexScan,
        query: &Query,
        options: &CallOptions,
    ) -> Result<Option<Vec<Key>>, ServiceError> {
        let (mut keys, until) = (Vec::new(), self.client.half_time(options));
        while !scan.ranges.is_empty() {
            let more = self.affordable_entries(keys.len() as u64, query, options).await;
            if more == 0 {
                return Ok(None);
            }
            let max = ScanCost { rows: keys.len() as u64 + more, bytes: MAX_CHUNK_BYTES };
            self.read_entries(scan, &mut keys, max, query, options).await?;
            if keys.footprint() >= MAX_CHUNK_BYTES
                || query.has_skipped_too_much(scan)
                || self.client.now() >= until
            {
                if !self.few_remain(scan, &query.range, options).await {
                    return Ok(None);
                }
                break;
            }
        }
        scan.when = Use::Always;
        Ok(Some(keys))
    }

    /// Returns the next documents to look up, or `None` if the limit turns out to be too far away.
    async fn next_keys(
        &self,
        scan: &mut IndexScan,
        query: &Query,
        options: &CallOptions,
    ) -> Result<Option<Vec<Key>>, ServiceError> {
        let (mut keys, so_far) = (Vec::new(), query.indexes.key_bytes);
        let rows = if scan.when != Use::IfLimitIsNear {
            u64::MAX
        } else if so_far < MAX_CHUNK_BYTES && !query.has_skipped_too_much(scan) {
            self.affordable_entries(query.indexes.keys, query, options).await
        } else if self.few_remain(scan, &query.range, options).await {
            scan.when = Use::Always;
            u64::MAX
        } else {
            0
        };
        if rows == 0 {
            return Ok(None);
        }
        let bytes = (3 * so_far).clamp(MIN_CHUNK_BYTES, query.indexes.max_chunk_bytes);
        self.read_entries(scan, &mut keys, ScanCost { rows, bytes }, query, options).await?;
        Ok(Some(keys))
    }

    /// Returns how many entries may follow the first `read` before the query reconsiders its index.
    async fn affordable_entries(&self, read: u64, query: &Query, options: &CallOptions) -> u64 {
        if read < FEW_ENTRIES {
            return FEW_ENTRIES;
        }
        self.affordable_lookups(4 * read, query, options).await.saturating_sub(read)
    }

    /// Returns whether the rest of `scan` is known to cost less than scanning `range`.
    async fn few_remain(&self, scan: &IndexScan, range: &KeyRange, options: &CallOptions) -> bool {
        let (Some(first), Some(last)) = (scan.ranges.iter().min(), scan.ranges.iter().max()) else {
            return true;
        };
        if scan.needs_all_keys {
            return false;
        }
        let routes =
            self.routes(KeyRange::new(first.start.clone(), last.end.clone()), options).await;
        let max_entries: u64 = routes.iter().map(|route| route.approximate_keys).sum();
        let documents = ScanCost::estimate(range, &self.routes(range.clone(), options).await).rows;
        (1..documents / LOOKUP_COST).contains(&max_entries)
    }

    /// Advances `scan`, and adds the keys of documents until `keys` reaches about `max`.
    async fn read_entries(
        &self,
        scan: &mut IndexScan,
        keys: &mut Vec<Key>,
        max: ScanCost,
        query: &Query,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let (began, until) = (self.client.now(), self.client.half_time(options));
        let (before, mut bytes) = (keys.len(), keys.footprint());
        let mut context = self.reader.context(query.read_ts);
        let (held, mut causes) = (query.bytes(), Causes::default());
        let key_bytes = ITEM_BYTES + scan.index.definition.prefix.len() as u64;
        while bytes < max.bytes
            && (keys.len() as u64) < max.rows
            && let Some(range) = scan.ranges.front()
        {
            let room = (max.bytes - bytes).div_ceil(key_bytes).min(max.rows - keys.len() as u64);
            let limit = room.min(PAGE_ROWS) as u32;
            let wanted = ScanOptions {
                limit,
                max_bytes: SMALL_READ,
                reverse: scan.reverse,
                keys_only: true,
            };
            let page =
                self.reader.scan_region(range, wanted, &mut context, &mut causes, options).await?;
            if let Some(lock) = &page.lock {
                self.resolver
                    .unblock_read(std::slice::from_ref(lock), &mut context, options)
                    .await?;
            }
            // A Store ends a page early after stepping over many deleted entries.
            let is_full =
                page.rows.len() == limit as usize || page.rows.footprint() > SMALL_READ / 2;
            let skipped =
                if page.has_more && page.lock.is_none() && !is_full { MAX_SKIPPED } else { 0 };
            query.stats.lock().skipped_rows += skipped;
            options.caller.charge_bytes(
                ITEM_BYTES + page.rows.footprint() + skipped * SKIPPED_ROW_BYTES,
                self.client.now(),
            );
            let has_advanced = page.rest.as_ref() != Some(range);
            let more = scan.advance(page.rows.iter().map(|entry| &entry.key), page.rest)?;
            bytes += more.footprint();
            keys.extend(more);
            query
                .memory
                .grow(held + bytes)
                .map_err(|full| ServiceError::new(Code::ServerBusy, full))?;
            if has_advanced && (self.client.now() >= until || query.has_skipped_too_much(scan)) {
                break;
            }
        }
        query.stats.lock().profile.add(
            Executor::IndexScan,
            (keys.len() - before) as u64,
            self.client.now().since(began),
        );
        Ok(())
    }
}

/// Explains why a query at `ts` cannot use the index that it names.
fn check_named(
    copy: &CatalogCopy,
    name: &str,
    ts: Timestamp,
    options: &CallOptions,
) -> Result<(), ServiceError> {
    let is_visible =
        |index: &&Index| options.caller.allows(Need::Range(Level::Read, &index.documents()));
    let problem = match copy.catalog.named(name).filter(is_visible) {
        None => "does not exist",
        Some(index) if copy.readable_at(ts).any(|it| it.id == index.id) => return Ok(()),
        Some(_) if ts > copy.valid_until => "cannot be used while this node has no contact with PD",
        Some(Index { state: IndexState::Ready { .. }, .. }) => {
            "was not ready at the query's timestamp"
        }
        Some(_) => "is still building; retry when it is ready",
    };
    Err(ServiceError::new(Code::PlanInvalid, format!("index `{name:.64}` {problem}")))
}
