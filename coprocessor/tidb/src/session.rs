//! The settings of a statement, its warnings, and the work that it has done.
use crate::error::{Error, Result};
use crate::task::Environment;
use crate::tipb;
use jiff::tz::{Offset, TimeZone};
use std::cell::Cell;
use std::time::Duration;

// Flags of a statement.
const IGNORE_TRUNCATE: u64 = 1;
const TRUNCATE_AS_WARNING: u64 = 1 << 1;
const IN_INSERT: u64 = 1 << 3;
const IN_UPDATE_OR_DELETE: u64 = 1 << 4;
const OVERFLOW_AS_WARNING: u64 = 1 << 6;
const DIVIDED_BY_ZERO_AS_WARNING: u64 = 1 << 8;
const IN_LOAD_DATA: u64 = 1 << 10;

// Bits of `sql_mode`.
const STRICT_TABLES: u64 = 1 << 21 | 1 << 22;
pub(crate) const NO_ZERO_IN_DATE: u64 = 1 << 23;
pub(crate) const NO_ZERO_DATE: u64 = 1 << 24;
pub(crate) const ALLOW_INVALID_DATES: u64 = 1 << 25;
const ERROR_FOR_DIVISION_BY_ZERO: u64 = 1 << 26;

const DEFAULT_WARNINGS: u64 = 64;
const MAX_WARNINGS: u64 = 1024;
/// A unit of work is about a nanosecond, or a byte that is copied.
const MAX_ROW_WORK: usize = 128 << 20;
/// The further work that each byte of a row allows, so that the largest rows can be processed too.
const WORK_PER_ROW_BYTE: usize = 16;
/// How much [`Session::release`] may give back for each byte of a row, and in all.
const RELEASE_PER_ROW_BYTE: usize = 1024;
const MAX_RELEASE: usize = 2 << 30;
/// A batch that needs more is repeated in smaller ones.
const MAX_TRIAL_WORK: usize = 8 << 20;
/// The limit for each batch of a [quick](crate::Task::quick) task, and for its response.
const MAX_QUICK_WORK: usize = 1 << 20;
/// Estimated memory of a compiled column or expression node.
const PLAN_ITEM_BYTES: usize = 256;
/// Within these bounds, a plan may take as much memory as its result.
const MIN_PLAN_ITEMS: usize = 100_000;
const MAX_PLAN_ITEMS: usize = 500_000;
const DEFAULT_MAX_ALLOWED_PACKET: u64 = 64 << 20;

pub(crate) struct Session {
    pub(crate) environment: Environment,
    pub(crate) zone: TimeZone,
    /// The number of digits that a division adds after the decimal point.
    pub(crate) division_digits: u8,
    flags: u64,
    /// TiDB sends none. Its flags alone then say whether a statement is strict.
    mode: Option<u64>,
    pub(crate) max_allowed_packet: usize,
    /// The time since 1970.
    pub(crate) clock: Duration,
    pub(crate) seed: u64,
    random_count: u64,
    has_read_clock: Cell<bool>,
    pub(crate) is_quick: bool,
    warnings: Vec<tipb::Error>,
    warning_count: i64,
    max_warnings: usize,
    /// The work for the current batch or response, and its limit.
    pub(crate) work: usize,
    max_work: usize,
    releasable: usize,
    /// While the current batch can still be undone, the number of warnings before it.
    trial: Option<i64>,
    /// The memory of the request and of what has been compiled from it.
    pub(crate) plan_bytes: usize,
}

fn time_zone(request: &tipb::DagRequest) -> Result<TimeZone> {
    let (name, seconds) = (&request.time_zone_name, request.time_zone_offset);
    let zone = if name.is_empty() || name.eq_ignore_ascii_case("system") {
        i32::try_from(seconds)
            .ok()
            .and_then(|it| Offset::from_seconds(it).ok())
            .map(TimeZone::fixed)
    } else {
        jiff::tz::TimeZoneDatabase::bundled().get(name).ok()
    };
    zone.ok_or_else(|| Error::invalid(format!("unknown time zone {name:.64} (offset {seconds} s)")))
}

impl Session {
    pub(crate) fn new(
        request: &tipb::DagRequest,
        mode: Option<u64>,
        environment: Environment,
    ) -> Result<Self> {
        Ok(Self {
            environment,
            zone: time_zone(request)?,
            division_digits: request.div_precision_increment.unwrap_or(4).min(30) as u8,
            flags: request.flags,
            mode,
            max_allowed_packet: request.max_allowed_packet.unwrap_or(DEFAULT_MAX_ALLOWED_PACKET)
                as usize,
            clock: Duration::from_millis(environment.read_ts.physical_ms()),
            seed: environment.read_ts.get(),
            random_count: 0,
            has_read_clock: Cell::new(false),
            is_quick: false,
            warnings: Vec::new(),
            warning_count: 0,
            max_warnings: request.max_warning_count.unwrap_or(DEFAULT_WARNINGS).min(MAX_WARNINGS)
                as usize,
            work: 0,
            max_work: MAX_ROW_WORK,
            releasable: 0,
            trial: None,
            plan_bytes: 0,
        })
    }

    /// Returns whether the result depends on more than the request and the rows.
    pub(crate) fn is_volatile(&self) -> bool {
        self.has_read_clock.get() || self.random_count > 0
    }

    pub(crate) fn now(&self) -> jiff::Timestamp {
        self.has_read_clock.set(true);
        jiff::Timestamp::UNIX_EPOCH.checked_add(self.clock).unwrap_or(jiff::Timestamp::MAX)
    }

    /// Not fit for secrets.
    pub(crate) fn random(&mut self) -> u64 {
        self.random_count += 1;
        let input = [self.seed, self.random_count].map(u64::to_le_bytes);
        mur3::murmurhash3_x64_128(input.as_flattened(), 0).0
    }

    /// A batch of several rows starts as a trial, with a low limit on its work. A quick task has
    /// a lower limit, and no second try.
    pub(crate) fn start_batch(&mut self, rows: usize, bytes: usize) {
        if self.is_quick {
            return self.start_quickly();
        }
        self.trial = (rows > 1).then_some(self.warning_count);
        let limit =
            if rows > 1 { MAX_TRIAL_WORK } else { MAX_ROW_WORK + bytes * WORK_PER_ROW_BYTE };
        (self.work, self.max_work) = (0, limit);
        self.releasable = if rows > 1 { 0 } else { MAX_RELEASE.min(bytes * RELEASE_PER_ROW_BYTE) };
    }

    fn start_quickly(&mut self) {
        (self.work, self.max_work) = (0, MAX_QUICK_WORK);
    }

    /// Ends the trial. Call it before the batch changes any state that would have to be undone.
    pub(crate) fn commit_batch(&mut self) {
        if self.trial.take().is_some() {
            self.max_work = MAX_ROW_WORK;
        }
    }

    /// Drops the warnings of a batch that has failed. Returns false if it cannot be repeated.
    pub(crate) fn undo_batch(&mut self) -> bool {
        let Some(count) = self.trial.take() else { return false };
        self.warning_count = count;
        self.warnings.truncate(count as usize);
        true
    }

    /// A response also processes all rows that have been held back.
    pub(crate) fn start_response(&mut self) {
        if self.is_quick {
            return self.start_quickly();
        }
        (self.trial, self.releasable) = (None, 0);
        (self.work, self.max_work) =
            (0, MAX_ROW_WORK + self.environment.max_bytes.saturating_mul(4));
    }

    /// Charges work. Call it before the costly operation.
    #[inline]
    pub(crate) fn spend(&mut self, work: usize) -> Result<()> {
        self.work = self.work.saturating_add(work);
        if self.work > self.max_work {
            return Err(Error::too_costly(
                "the request exceeds the work limit for one row or response; simplify its expressions",
            ));
        }
        Ok(())
    }

    /// Call it before an operation whose cost is known only afterwards.
    pub(crate) fn check_patience(&self) -> Result<()> {
        if self.is_quick {
            Err(Error::too_costly("the request is not a quick one"))
        } else {
            Ok(())
        }
    }

    /// Gives back work that has left nothing in memory. The limit bounds memory as well as time, and
    /// a large row may be read far more often than it may be copied.
    pub(crate) fn release(&mut self, work: usize) {
        let work = work.min(self.releasable);
        self.releasable -= work;
        self.max_work += work;
    }

    pub(crate) fn count_plan_items(&mut self, items: usize) -> Result<()> {
        self.count_plan_bytes(items * PLAN_ITEM_BYTES)
    }

    pub(crate) fn count_plan_bytes(&mut self, bytes: usize) -> Result<()> {
        self.plan_bytes += bytes;
        let items =
            (self.environment.max_bytes / PLAN_ITEM_BYTES).clamp(MIN_PLAN_ITEMS, MAX_PLAN_ITEMS);
        if self.plan_bytes > items * PLAN_ITEM_BYTES {
            return Err(Error::too_costly(format!(
                "the request needs more memory than {items} columns and expressions; shorten the statement"
            )));
        }
        Ok(())
    }

    pub(crate) fn check_memory(&self, bytes: usize) -> Result<()> {
        let limit = self.environment.max_bytes;
        if bytes > limit {
            return Err(Error::too_costly(format!(
                "the result for one Region needs more than {limit} bytes; raise limits.in-flight-bytes, or lower tidb_index_lookup_size"
            )));
        }
        Ok(())
    }

    pub(crate) fn has_mode(&self, mode: u64) -> bool {
        self.mode.unwrap_or(0) & mode != 0
    }

    /// Checks for a mode that is part of TiDB's default, which applies if the request names none.
    pub(crate) fn has_default_mode(&self, mode: u64) -> bool {
        self.mode.is_none_or(|it| it & mode != 0)
    }

    fn has_flag(&self, flag: u64) -> bool {
        self.flags & flag != 0
    }

    pub(crate) fn is_writing(&self) -> bool {
        self.has_flag(IN_INSERT | IN_UPDATE_OR_DELETE)
    }

    /// Returns whether a negative number becomes 0 instead of wrapping around.
    pub(crate) fn clips_to_zero(&self) -> bool {
        self.has_flag(IN_INSERT | IN_LOAD_DATA)
    }

    pub(crate) fn rejects_zero_dates(&self) -> bool {
        self.has_mode(STRICT_TABLES) && !self.has_flag(IGNORE_TRUNCATE)
    }

    pub(crate) fn warn(&mut self, warning: Error) {
        self.warning_count += 1;
        if self.warnings.len() < self.max_warnings {
            self.warnings.push(warning.into());
        }
    }

    /// Returns the first warnings, and the number of all.
    pub(crate) fn take_warnings(&mut self) -> (Vec<tipb::Error>, i64) {
        (std::mem::take(&mut self.warnings), std::mem::take(&mut self.warning_count))
    }

    fn warn_or_fail(&mut self, is_tolerated: bool, error: Error) -> Result<()> {
        if !is_tolerated {
            return Err(error);
        }
        self.warn(error);
        Ok(())
    }

    pub(crate) fn on_truncation(&mut self, error: Error) -> Result<()> {
        if self.has_flag(IGNORE_TRUNCATE) {
            return Ok(());
        }
        self.warn_or_fail(self.has_flag(TRUNCATE_AS_WARNING), error)
    }

    pub(crate) fn on_overflow(&mut self, error: Error) -> Result<()> {
        if self.mode.is_none() && self.has_flag(IGNORE_TRUNCATE) {
            return Ok(());
        }
        self.warn_or_fail(self.has_flag(OVERFLOW_AS_WARNING), error)
    }

    /// For the overflows that TiDB words differently as a `warning`.
    pub(crate) fn on_overflow_as(&mut self, error: Error, warning: Error) -> Result<()> {
        self.on_overflow(warning).map_err(|_| error)
    }

    pub(crate) fn on_invalid_time(&mut self, error: Error) -> Result<()> {
        if self.mode.is_none() && self.is_writing() {
            return self.on_truncation(error);
        }
        self.warn_or_fail(!(self.is_writing() && self.has_mode(STRICT_TABLES)), error)
    }

    pub(crate) fn on_division_by_zero(&mut self) -> Result<()> {
        if self.is_writing() && !self.has_default_mode(ERROR_FOR_DIVISION_BY_ZERO) {
            return Ok(());
        }
        let is_strict = self.is_writing() && self.has_default_mode(STRICT_TABLES);
        let is_tolerated = !is_strict || self.has_flag(DIVIDED_BY_ZERO_AS_WARNING);
        self.warn_or_fail(is_tolerated, Error::Sql(1365, "Division by 0".to_owned()))
    }
}
