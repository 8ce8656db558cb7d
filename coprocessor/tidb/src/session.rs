//! The settings of a statement, its warnings, and the work that it has done.
use crate::error::{Error, Result};
use crate::task::Environment;
use crate::tipb;
use jiff::tz::{Offset, TimeZone};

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
/// Maximum number of columns, expression nodes and executors in a request.
const MAX_PLAN_ITEMS: usize = 100_000;

pub(crate) struct Session {
    pub(crate) environment: Environment,
    pub(crate) zone: TimeZone,
    /// The number of digits that a division adds after the decimal point.
    pub(crate) division_digits: u8,
    flags: u64,
    mode: u64,
    warnings: Vec<tipb::Error>,
    warning_count: i64,
    max_warnings: usize,
    /// The work for the current row or response, and its limit.
    pub(crate) work: usize,
    max_work: usize,
    pub(crate) plan_items: usize,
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
    pub(crate) fn new(request: &tipb::DagRequest, environment: Environment) -> Result<Self> {
        Ok(Self {
            environment,
            zone: time_zone(request)?,
            division_digits: request.div_precision_increment.unwrap_or(4).min(30) as u8,
            flags: request.flags,
            mode: request.sql_mode,
            warnings: Vec::new(),
            warning_count: 0,
            max_warnings: request.max_warning_count.unwrap_or(DEFAULT_WARNINGS).min(MAX_WARNINGS)
                as usize,
            work: 0,
            max_work: MAX_ROW_WORK,
            plan_items: 0,
        })
    }

    pub(crate) fn start_row(&mut self) {
        (self.work, self.max_work) = (0, MAX_ROW_WORK);
    }

    /// A response also processes all rows that have been held back.
    pub(crate) fn start_response(&mut self) {
        (self.work, self.max_work) =
            (0, MAX_ROW_WORK + self.environment.max_bytes.saturating_mul(4));
    }

    /// Charges work. Call it before the costly operation.
    pub(crate) fn spend(&mut self, work: usize) -> Result<()> {
        self.work = self.work.saturating_add(work);
        if self.work > self.max_work {
            return Err(Error::too_costly(
                "the request exceeds the work limit for one row or response; simplify its expressions",
            ));
        }
        Ok(())
    }

    pub(crate) fn count_plan_items(&mut self, items: usize) -> Result<()> {
        self.plan_items += items;
        if self.plan_items > MAX_PLAN_ITEMS {
            return Err(Error::too_costly(format!(
                "the request has more than {MAX_PLAN_ITEMS} columns and expressions"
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
        self.mode & mode != 0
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
        self.warn_or_fail(self.has_flag(OVERFLOW_AS_WARNING), error)
    }

    pub(crate) fn on_invalid_time(&mut self, error: Error) -> Result<()> {
        self.warn_or_fail(!(self.is_writing() && self.has_mode(STRICT_TABLES)), error)
    }

    pub(crate) fn on_division_by_zero(&mut self) -> Result<()> {
        if self.is_writing() && !self.has_mode(ERROR_FOR_DIVISION_BY_ZERO) {
            return Ok(());
        }
        let is_strict = self.is_writing() && self.has_mode(STRICT_TABLES);
        let is_tolerated = !is_strict || self.has_flag(DIVIDED_BY_ZERO_AS_WARNING);
        self.warn_or_fail(is_tolerated, Error::Sql(1365, "Division by 0".to_owned()))
    }
}
