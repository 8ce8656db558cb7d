//! The part of a request that runs on a worker: it reads a batch, feeds it to the task, and repeats.
//! It leaves the worker only to respond, to get past a lock, or to let other requests have their turn.
use super::Stop;
use crate::proto::coprocessor::{ExecDetails, Response, ScanDetail, TimeDetail, TimeDetailV2};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use troupe_actors::client::kv_service::{LocalScan, OpenScan};
use troupe_actors::runtime::env::Clock;
use troupe_tidb::{Row, Task};
use troupe_types::{Moment, to_millis};

/// Batches start small, so that a query with a low limit reads little.
const FIRST_BATCH_ROWS: usize = 32;
/// Any other starts with the second size, which is that of TiDB's first page.
pub(super) const SECOND_BATCH_ROWS: usize = GROWTH * FIRST_BATCH_ROWS;
const GROWTH: usize = 4;
const MAX_BATCH_ROWS: usize = 1024;
/// A request is short for the first three sizes, or up to 672 rows, unless they are large or take much work.
const SHORT_BATCHES: usize = 3;
const SHORT_TASK_BYTES: usize = 1 << 20;
/// A step ends after this time, or once it has read or allocated this much.
const STEP_TIME: Duration = Duration::from_millis(10);
const STEP_BYTES: usize = 4 << 20;

/// How a step has ended.
pub(super) enum Progress {
    Paused,
    /// A part of the result, for the rows up to the scan's position.
    Page(Response),
    Done(Response),
}

pub(super) struct Work {
    pub(super) task: Task,
    pub(super) scan: LocalScan,
    /// Set while an index lookup reads its rows, which ends each of its pages.
    pub(super) lookup: Option<Lookup>,
    /// The version of the Region's data, if the client may cache the result.
    pub(super) version: Option<u64>,
    /// The memory of the scan's ranges.
    pub(super) range_bytes: usize,
    /// The length of the prefix that the client's keys lack.
    prefix_bytes: usize,
    clock: Arc<dyn Clock>,
    batch_rows: usize,
    short_batches_left: usize,
    /// The size of the batches that the last step has read.
    pub(super) scanned_bytes: usize,
    cost: Cost,
}

pub(super) enum Lookup {
    /// The keys of the rows, as the client knows them.
    Wanted(BTreeSet<Vec<u8>>),
    Reading(Box<LocalScan>),
}

/// What a request has cost since its last response.
struct Cost {
    since: Moment,
    working: Duration,
    reading: Duration,
    rows: ScanDetail,
}

impl Cost {
    fn since(since: Moment) -> Self {
        let (working, reading, rows) = Default::default();
        Self { since, working, reading, rows }
    }

    fn details(self, now: Moment) -> ExecDetails {
        let (total, nanos) = (now.since(self.since), |time: Duration| time.as_nanos() as u64);
        let waiting = total.saturating_sub(self.working);
        ExecDetails {
            time_detail: Some(TimeDetail {
                wait_wall_time_ms: to_millis(waiting),
                process_wall_time_ms: to_millis(self.working),
            }),
            scan_detail_v2: Some(self.rows),
            time_detail_v2: Some(TimeDetailV2 {
                wait_wall_time_ns: nanos(waiting),
                process_wall_time_ns: nanos(self.working),
                kv_read_wall_time_ns: nanos(self.reading),
                total_rpc_wall_time_ns: nanos(total),
            }),
        }
    }
}

impl Work {
    pub(super) fn new(
        task: Task,
        scan: OpenScan,
        prefix_bytes: usize,
        clock: Arc<dyn Clock>,
        arrived: Moment,
    ) -> Self {
        let (batch_rows, short_batches_left) = if task.wanted_rows() <= FIRST_BATCH_ROWS {
            (FIRST_BATCH_ROWS, SHORT_BATCHES)
        } else {
            (SECOND_BATCH_ROWS, SHORT_BATCHES - 1)
        };
        Self {
            scan: scan.start(task.is_reverse(), !task.needs_values()),
            lookup: None,
            version: None,
            range_bytes: 0,
            task,
            prefix_bytes,
            clock,
            batch_rows,
            short_batches_left,
            scanned_bytes: 0,
            cost: Cost::since(arrived),
        }
    }

    pub(super) fn is_short(&self) -> bool {
        self.short_batches_left > 0
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.lookup.is_none() && self.scan.is_blocked()
    }

    pub(super) fn is_reverse(&self) -> bool {
        self.task.is_reverse()
    }

    /// Returns the last key that the task has seen, as the client knows it.
    pub(super) fn position(&self) -> &[u8] {
        &self.scan.position().expect("invariant: a page ends with a row")[self.prefix_bytes..]
    }

    /// Estimates the memory in use after `progress`. Encoding a result needs a second copy.
    pub(super) fn bytes(&self, progress: &Progress) -> u64 {
        let response = match progress {
            Progress::Paused => 0,
            Progress::Page(response) | Progress::Done(response) => response.data.len(),
        };
        let looked_up = if let Some(Lookup::Reading(it)) = &self.lookup { it.bytes() } else { 0 };
        (self.range_bytes + self.scan.bytes() + looked_up + 2 * (self.task.bytes() + response))
            as u64
    }

    /// Works for a short time. It also pauses at a lock, and when the request stops being short.
    pub(super) fn step(&mut self) -> Result<Progress, Stop> {
        let (began, task_bytes, was_short) = (self.clock.now(), self.task.bytes(), self.is_short());
        self.scanned_bytes = 0;
        loop {
            let is_ready = self.advance()?;
            let took = self.clock.now().since(began);
            if is_ready {
                let response = self.respond(began)?;
                return Ok(if self.task.is_done() || self.scan.is_done() {
                    Progress::Done(response)
                } else {
                    Progress::Page(response)
                });
            }
            let grown = self.task.bytes().saturating_sub(task_bytes);
            if self.is_blocked()
                || matches!(self.lookup, Some(Lookup::Wanted(_)))
                || self.is_short() != was_short
                || took >= STEP_TIME
                || self.scanned_bytes.max(grown) >= STEP_BYTES
            {
                self.cost.working += took;
                return Ok(Progress::Paused);
            }
        }
    }

    /// Does all of the work, if one batch from memory is enough.
    pub(super) fn finish_at_once(mut self) -> Option<Response> {
        let began = self.clock.now();
        self.cost.rows.total_versions = self.scan.advance_in_memory(self.batch_rows)?;
        self.cost.reading = self.clock.now().since(began);
        let rows = self.scan.rows().len();
        if !self.scan.is_last_batch() && self.task.wanted_rows() > rows {
            return None;
        }
        if rows > 0 {
            self.feed().ok()?;
        }
        let is_done = self.task.is_done() || self.scan.is_done();
        if !is_done || !self.task.begin_lookup().ok()?.is_empty() {
            return None;
        }
        self.respond(began).ok()
    }

    /// Feeds the task once, and returns whether it is time to respond.
    fn advance(&mut self) -> Result<bool, Stop> {
        let has_new_rows = self.feed()?;
        if let Some(Lookup::Reading(rows)) = &self.lookup {
            return Ok(self.task.is_done() || rows.is_done() || rows.is_blocked());
        }
        if !(self.task.is_done()
            || self.scan.is_done()
            || (has_new_rows && self.task.has_full_page()))
        {
            return Ok(false);
        }
        let keys = self.task.begin_lookup()?;
        self.lookup = (!keys.is_empty()).then_some(Lookup::Wanted(keys));
        Ok(self.lookup.is_none())
    }

    /// Offers the task the rest of the batch, or a new one. Returns whether it has taken any row.
    fn feed(&mut self) -> Result<bool, Stop> {
        let scan = match &mut self.lookup {
            Some(Lookup::Reading(rows)) => &mut **rows,
            Some(Lookup::Wanted(_)) | None => &mut self.scan,
        };
        if scan.rows().len() == 0 {
            let began = self.clock.now();
            self.cost.rows.total_versions += scan.advance(self.batch_rows)?;
            self.cost.reading += self.clock.now().since(began);
            self.scanned_bytes += scan.bytes();
            self.batch_rows = MAX_BATCH_ROWS.min(self.batch_rows * GROWTH);
            self.short_batches_left = self.short_batches_left.saturating_sub(1);
        }
        let prefix_bytes = self.prefix_bytes;
        let count = self.task.add(scan.rows().map(|it| Row {
            key: &it.key[prefix_bytes..],
            value: it.value,
            commit_ts: it.commit_ts.get(),
        }))?;
        let sizes = scan.consume(count).map(|it| it.key.len() - prefix_bytes + it.value.len());
        self.cost.rows.processed_versions_size += sizes.sum::<usize>() as u64;
        self.cost.rows.processed_versions += count as u64;
        if scan.rows().len() > 0 || self.task.bytes() > SHORT_TASK_BYTES {
            self.short_batches_left = 0;
        }
        if scan.is_blocked() {
            // The rows behind a lock are read in vain, and more locks are likely.
            self.batch_rows = FIRST_BATCH_ROWS;
        }
        Ok(count > 0)
    }

    fn respond(&mut self, step_began: Moment) -> Result<Response, Stop> {
        // An index lookup reads its rows from another snapshot.
        let has_looked_up = self.lookup.take().is_some();
        let data = self.task.respond(self.cost.working + self.clock.now().since(step_began))?;
        let now = self.clock.now();
        self.cost.working += now.since(step_began);
        let details = std::mem::replace(&mut self.cost, Cost::since(now)).details(now);
        let is_dated = has_looked_up || self.scan.is_dated() || self.task.is_volatile();
        let version = self.version.filter(|_| !is_dated);
        Ok(Response {
            data: data.into(),
            can_be_cached: version.is_some(),
            cache_last_version: version.unwrap_or_default(),
            exec_details_v2: Some(details),
            ..Default::default()
        })
    }
}
