//! Decodes a transaction's steps and conditions and checks them against the limits.
use super::patch;
use super::settings::wait_ms;
use crate::error::Problem;
use crate::gate::call::Call;
use crate::json::bytes::BytesIn;
use crate::json::strict::in_range;
use crate::json::txn::lease;
use crate::json::txn::numbers::{BareOr, DecimalIn, IntegerIn};
use crate::json::txn::outcome::StepInfo;
use crate::json::txn::patch::PatchStep;
use crate::json::txn::request::{CompareIn, ScanStep, StepIn, TakeStep, ValueIs, VersionIs};
use crate::services::range::{Bounds, BoundsIn};
use crate::services::rows;
use crate::services::space::Space;
use troupe_json::cursor::{self, ListingParams, flags};
use troupe_types::key::keyspace_of;
use troupe_types::txn::patch::Patch;
use troupe_types::txn::session::{Comparison, Condition, TxnCompare, TxnOp};
use troupe_types::{Code, Key, Timestamp};

/// Decoded steps, and the information needed to render their results.
#[derive(Clone, Debug, Default)]
pub struct Steps {
    pub ops: Vec<TxnOp>,
    /// One entry per element of `ops`.
    pub asked: Vec<StepInfo>,
}

impl Steps {
    /// Decodes and validates `steps`.
    ///
    /// # Errors
    /// `BAD_ENCODING`, `BAD_PARAMETER`, `BAD_RANGE`, `TOO_LARGE`.
    pub fn read(call: &Call, steps: Vec<StepIn>) -> Result<Self, Problem> {
        let mut read = Self::default();
        for step in steps {
            let (op, asked) = step_of(call, step)?;
            read.ops.push(op);
            read.asked.push(asked);
        }
        Ok(read)
    }

    fn size(&self) -> Size {
        self.ops.iter().fold(Size::default(), |size, op| Size {
            count: size.count + keys_of(op),
            bytes: size.bytes + op.approximate_bytes(),
        })
    }
}

/// Returns how many steps `op` counts as: one per key for a lock, per row for a take, and per
/// operation for a patch.
fn keys_of(op: &TxnOp) -> usize {
    match op {
        TxnOp::Lock { keys, .. } => keys.len(),
        TxnOp::Take { limit, .. } => *limit as usize,
        TxnOp::Get { .. }
        | TxnOp::Scan { .. }
        | TxnOp::Put { .. }
        | TxnOp::Insert { .. }
        | TxnOp::Delete { .. }
        | TxnOp::Add { .. }
        | TxnOp::Touch { .. } => 1,
        TxnOp::Patch { patch, .. } => patch.ops.len().max(1),
        TxnOp::Leased { op, .. } => keys_of(op) + 1,
    }
}

#[derive(Default)]
struct Size {
    count: usize,
    bytes: usize,
}

/// Checks the total number and size of a request's conditions and steps.
///
/// # Errors
/// `BAD_PARAMETER` if there are none, `TOO_LARGE`.
pub fn check_size(
    call: &Call,
    conditions: &[TxnCompare],
    branches: &[&Steps],
) -> Result<(), Problem> {
    let mut size = Size {
        count: conditions.len(),
        bytes: conditions.iter().map(TxnCompare::approximate_bytes).sum(),
    };
    for part in branches.iter().map(|steps| steps.size()) {
        size.count += part.count;
        size.bytes += part.bytes;
    }
    let limits = &call.state.parts.config.limits;
    let (most, largest) = (limits.txn_ops, limits.txn_bytes.bytes());
    if size.count == 0 {
        return Err(Problem::new(
            Code::BadParameter,
            "the transaction is empty; it needs at least one step or condition",
        ));
    }
    if size.count > most {
        return Err(Problem::too_large("txn_ops", most as u64, size.count as u64));
    }
    if size.bytes as u64 > largest {
        return Err(Problem::too_large("txn_bytes", largest, size.bytes as u64));
    }
    Ok(())
}

fn step_of(call: &Call, step: StepIn) -> Result<(TxnOp, StepInfo), Problem> {
    let key_of = |key: BytesIn| rows::stored_key(call, Space::Txn, key);
    let ttl_of = |ttl: Option<String>| ttl.as_deref().map(rows::ttl_ms).transpose();
    let value_of = |value: BytesIn| rows::value(call, value);
    let op = match step {
        StepIn::Get(get) => {
            let key = key_of(get.key)?;
            TxnOp::Get { key, for_update: get.for_update, keys_only: false }
        }
        StepIn::Put(put) => {
            let (key, value) = (key_of(put.key)?, value_of(put.value)?);
            let put_op = TxnOp::Put { key, value, ttl_ms: ttl_of(put.ttl)? };
            leased(put_op, put.lease.as_deref())?
        }
        StepIn::Insert(put) => {
            let (key, value) = (key_of(put.key)?, value_of(put.value)?);
            let insert = TxnOp::Insert { key, value, ttl_ms: ttl_of(put.ttl)? };
            leased(insert, put.lease.as_deref())?
        }
        StepIn::Delete(delete) => TxnOp::Delete { key: key_of(delete.key)? },
        StepIn::Add(add) => {
            leased(TxnOp::Add { key: key_of(add.key)?, by: add.by.0 }, add.lease.as_deref())?
        }
        StepIn::Scan(scan) => return scan_of(call, scan),
        StepIn::Lock(lock) => {
            if lock.keys.is_empty() {
                return Err(Problem::bad_parameter("keys", "`lock` needs at least one key"));
            }
            let keys = lock.keys.into_iter().map(key_of).collect::<Result<_, _>>()?;
            let wait = lock.wait.as_deref().map(|text| wait_ms("wait", text)).transpose()?;
            TxnOp::Lock { keys, wait_ms: wait }
        }
        StepIn::Take(take) => take_of(call, take)?,
        StepIn::Touch(touch) => {
            let ttl_ms = rows::new_ttl_ms(&touch.ttl)?;
            leased(TxnOp::Touch { key: key_of(touch.key)?, ttl_ms }, touch.lease.as_deref())?
        }
        StepIn::Patch(patch) => patch_of(call, patch)?,
    };
    let asked = step_info(&op);
    Ok((op, asked))
}

/// Attaches the key of `op` to the lease with id `text`, if one is given.
///
/// # Errors
/// `BAD_PARAMETER`.
pub fn leased(op: TxnOp, text: Option<&str>) -> Result<TxnOp, Problem> {
    let Some(text) = text else { return Ok(op) };
    // A lease lists its keys without their keyspace.
    if op.written_key().is_some_and(|key| keyspace_of(key) != Some(0)) {
        return Err(Problem::bad_parameter("lease", "only keys in keyspace 0 can have a lease"));
    }
    Ok(TxnOp::Leased { lease: lease::id(text)?, op: Box::new(op) })
}

fn step_info(op: &TxnOp) -> StepInfo {
    match op.without_lease() {
        TxnOp::Get { key, .. }
        | TxnOp::Put { key, .. }
        | TxnOp::Insert { key, .. }
        | TxnOp::Delete { key }
        | TxnOp::Add { key, .. } => StepInfo { key: key.clone(), ..StepInfo::default() },
        TxnOp::Patch { key, keys_only, .. } => {
            StepInfo { key: key.clone(), keys_only: *keys_only, ..StepInfo::default() }
        }
        TxnOp::Touch { key, .. } => StepInfo { key: key.clone(), keys_only: true, scan: None },
        TxnOp::Scan { .. } | TxnOp::Lock { .. } | TxnOp::Take { .. } | TxnOp::Leased { .. } => {
            StepInfo::default()
        }
    }
}

fn patch_of(call: &Call, step: PatchStep) -> Result<TxnOp, Problem> {
    if step.ops.is_none() && step.merge.is_none() {
        return Err(Problem::bad_parameter("ops", "`patch` needs `ops` or `merge`"));
    }
    let key = rows::stored_key(call, Space::Txn, step.key)?;
    let ops = patch::ops(step.ops.unwrap_or_default(), step.merge)?;
    let patch = Patch { ops, create: step.create };
    leased(TxnOp::Patch { key, patch, keys_only: step.keys_only }, step.lease.as_deref())
}

fn scan_of(call: &Call, scan: ScanStep) -> Result<(TxnOp, StepInfo), Problem> {
    let limits = &call.state.parts.config.limits;
    let limit = match scan.limit {
        Some(limit) => in_range("limit", Some(limit), 1, limits.scan_rows_max as u64)?,
        None => limits.scan_rows_default as u64,
    };
    let bounds = BoundsIn { prefix: scan.prefix, start: scan.start, end: scan.end };
    let range = Bounds::from_body(bounds)?.stored(call, Space::Txn)?;
    let question =
        ListingParams { range, flags: flags::STEP | flags::of(scan.reverse, scan.keys_only) };
    let cluster = call.state.parts.cluster;
    let op = TxnOp::Scan {
        range: match scan.cursor {
            Some(text) => cursor::decode(cluster, &question, &text)?.rest,
            None => question.range.clone(),
        },
        limit: u32::try_from(limit).unwrap_or(u32::MAX),
        reverse: scan.reverse,
        keys_only: scan.keys_only,
    };
    let keys_only = scan.keys_only;
    Ok((op, StepInfo { key: Key::new(), keys_only, scan: Some((cluster, question)) }))
}

fn take_of(call: &Call, take: TakeStep) -> Result<TxnOp, Problem> {
    let most = call.state.parts.config.limits.scan_rows_max as u64;
    let limit = in_range("limit", Some(take.limit.unwrap_or(1)), 1, most)?;
    let (start, begin) =
        if take.prefix.is_some() { (None, take.start) } else { (take.start, None) };
    let bounds = Bounds::from_body(BoundsIn { prefix: take.prefix, start, end: take.end })?;
    let is_bounded = bounds.prefix.is_some() || (bounds.start.is_some() && bounds.end.is_some());
    if !is_bounded || bounds.empty().is_some() {
        let detail = "`take` needs `prefix`, or both `start` and `end`, and none may be empty";
        return Err(Problem::new(Code::BadRange, detail));
    }
    let mut range = bounds.stored(call, Space::Txn)?;
    if let Some(begin) = begin {
        let begin = rows::stored_key(call, Space::Txn, begin)?;
        if !range.contains(&begin) {
            return Err(Problem::new(Code::BadRange, "`start` does not begin with `prefix`"));
        }
        range.start = begin;
    }
    Ok(TxnOp::Take { range, limit: u32::try_from(limit).unwrap_or(u32::MAX) })
}

/// Decodes and validates conditions, producing one entry per comparison.
///
/// # Errors
/// `BAD_ENCODING`, `BAD_PARAMETER`, `TOO_LARGE`.
pub fn conditions(call: &Call, compares: Vec<CompareIn>) -> Result<Vec<TxnCompare>, Problem> {
    let mut all = Vec::with_capacity(compares.len());
    for compare in compares {
        let key = rows::stored_key(call, Space::Txn, compare.key)?;
        let before = all.len();
        let mut add = |condition| all.push(TxnCompare { key: key.clone(), condition });
        compare.exists.map(Condition::Exists).into_iter().for_each(&mut add);
        values(call, compare.value)?.into_iter().for_each(&mut add);
        versions(compare.version)?.into_iter().for_each(&mut add);
        if compare.fields.as_ref().is_some_and(Vec::is_empty) {
            return Err(Problem::bad_parameter("fields", "`fields` needs at least one field"));
        }
        for field in compare.fields.into_iter().flatten() {
            patch::conditions(field)?.into_iter().for_each(&mut add);
        }
        if all.len() == before {
            let detail =
                "a condition needs `exists`, `value`, `version` or `fields`, with a comparison";
            return Err(Problem::bad_parameter("if", detail));
        }
    }
    Ok(all)
}

fn values(call: &Call, value: Option<BareOr<ValueIs>>) -> Result<Vec<Condition>, Problem> {
    let is = match value {
        None => return Ok(Vec::new()),
        Some(BareOr::Text(text)) => ValueIs { eq: Some(BytesIn::Text(text)), ..ValueIs::default() },
        Some(BareOr::Number(_)) => {
            let detail = "`value` must be a string; to compare numbers, use e.g. {\"eq_int\":5}";
            return Err(Problem::bad_parameter("value", detail));
        }
        Some(BareOr::Compared(is)) => is,
    };
    let bytes = [
        (Comparison::Eq, is.eq),
        (Comparison::Ne, is.ne),
        (Comparison::Lt, is.lt),
        (Comparison::Le, is.le),
        (Comparison::Gt, is.gt),
        (Comparison::Ge, is.ge),
    ];
    let numbers = [
        (Comparison::Eq, is.eq_int),
        (Comparison::Ne, is.ne_int),
        (Comparison::Lt, is.lt_int),
        (Comparison::Le, is.le_int),
        (Comparison::Gt, is.gt_int),
        (Comparison::Ge, is.ge_int),
    ];
    let mut all = Vec::new();
    for (how, operand) in bytes {
        let operand = operand.map(|bytes| rows::value(call, bytes)).transpose()?;
        all.extend(operand.map(|bytes| Condition::Value(how, bytes)));
    }
    let number = |(how, n): (_, Option<IntegerIn>)| n.map(|n| Condition::Int(how, n.0));
    all.extend(numbers.into_iter().filter_map(number));
    Ok(all)
}

fn versions(version: Option<BareOr<VersionIs>>) -> Result<Vec<Condition>, Problem> {
    let equal = |ts| VersionIs { eq: Some(DecimalIn(ts)), ..VersionIs::default() };
    let is = match version {
        None => return Ok(Vec::new()),
        Some(BareOr::Number(ts)) => equal(ts),
        Some(BareOr::Text(text)) => {
            let digits = !text.is_empty() && text.bytes().all(|c| c.is_ascii_digit());
            let ts = digits.then(|| text.parse().ok()).flatten();
            equal(ts.ok_or_else(|| {
                Problem::bad_parameter("version", "`version` must be a 64-bit decimal number")
            })?)
        }
        Some(BareOr::Compared(is)) => is,
    };
    let all = [
        (Comparison::Eq, is.eq),
        (Comparison::Ne, is.ne),
        (Comparison::Lt, is.lt),
        (Comparison::Le, is.le),
        (Comparison::Gt, is.gt),
        (Comparison::Ge, is.ge),
    ];
    let condition =
        |(how, ts): (_, Option<DecimalIn>)| ts.map(|ts| Condition::Version(how, Timestamp(ts.0)));
    Ok(all.into_iter().filter_map(condition).collect())
}
