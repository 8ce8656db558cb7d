//! Lists and cancels operators, and keeps their history in rows so that it outlasts PD's leader.
//!
//! Every reply waits for pending rows, so automatic operators are saved only once per tick, and only
//! as many as fit in a small write. The newest come first.
use super::Operator;
use crate::core::Turn;
use crate::core::rows::{operator_key, put};
use crate::core::serving::{Serving, check_limit, refuse};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use troupe_types::pd::schedule::{MAX_OPERATOR_HISTORY, OperatorFilter, OperatorRecord, Origin};
use troupe_types::pd::{OperatorRequest, OperatorState, OperatorView, PdError};
use troupe_types::{Code, Moment, RegionId};

/// The most bytes of history that a tick writes.
const BYTES_PER_TICK: usize = 32 << 10;

/// The records of running and recent operators.
#[derive(Debug, Default)]
pub struct History {
    /// A running operator's record shows it as it began.
    records: BTreeMap<u64, OperatorRecord>,
    /// The ids of finished operators, in the order in which they ended.
    ended: VecDeque<u64>,
    /// Records that have a row.
    stored: BTreeSet<u64>,
    /// Records whose row is missing or out of date.
    unsaved: BTreeSet<u64>,
    /// Rows whose records have been dropped.
    obsolete: Vec<u64>,
}

impl Serving {
    /// Takes over the records of earlier leaders. Their running operators are lost.
    pub(in crate::core) fn load_history(&mut self, turn: &Turn<'_>) {
        let cooldown = self.options.schedule.cooldown.as_millis();
        for (id, mut record) in std::mem::take(&mut self.state.operators) {
            let OperatorView { state, reason, region, request, .. } = &mut record.operator;
            if *state == OperatorState::Running {
                (*state, *reason) =
                    (OperatorState::Unknown, Some("PD's leader changed".to_owned()));
            }
            let age = turn.unix.0.saturating_sub(record.ended.unwrap_or(record.started).0);
            let is_move =
                !matches!(request, OperatorRequest::Split { .. } | OperatorRequest::Merge { .. });
            if record.origin == Origin::Manual
                && is_move
                && *state == OperatorState::Succeeded
                && u128::from(age) < cooldown
            {
                self.hold(*region, turn.now);
            }
            self.history.stored.insert(id);
            self.history.records.insert(id, record);
            self.history.end(id);
        }
    }

    /// Records a new operator. The reply to a manual one waits until that is durable.
    pub(super) fn record_start(&mut self, record: OperatorRecord) {
        let (id, origin) = (record.operator.id, record.origin);
        self.history.records.insert(id, record);
        self.history.unsaved.insert(id);
        if origin == Origin::Manual {
            self.save_record(id);
        }
        self.on_operator_started(origin);
    }

    /// Moves the operators that have just ended to the history.
    pub(in crate::core) fn settle_operators(&mut self, turn: &mut Turn<'_>) {
        for operator in std::mem::take(&mut self.operators.ended) {
            self.record_end(&operator, turn);
            self.note_outcome(&operator, turn);
            self.on_operator_ended(&operator, turn.now);
        }
    }

    fn record_end(&mut self, operator: &Operator, turn: &Turn<'_>) {
        let Some(record) = self.history.records.get_mut(&operator.id) else { return };
        (record.operator, record.ended) = (operator.view(turn.now), Some(turn.unix));
        self.history.unsaved.insert(operator.id);
        self.history.end(operator.id);
    }

    /// Stages the record's row and returns its size.
    fn save_record(&mut self, id: u64) -> usize {
        self.history.unsaved.remove(&id);
        let Some(record) = self.history.records.get(&id) else { return 0 };
        let row = put(operator_key(id), record);
        let bytes = row.1.as_ref().map_or(0, |value| value.len());
        self.history.stored.insert(id);
        self.writer.stage(row);
        bytes
    }

    /// Stages the next rows of the history, unless earlier rows are still staged.
    pub(in crate::core) fn save_history(&mut self) {
        if self.writer.has_staged_rows() {
            return;
        }
        let kept = self.history.obsolete.len().saturating_sub(MAX_OPERATOR_HISTORY / 2);
        for id in self.history.obsolete.split_off(kept) {
            self.writer.stage((operator_key(id), None));
        }
        let mut bytes = 0;
        while let Some(&id) = self.history.unsaved.last().filter(|_| bytes < BYTES_PER_TICK) {
            bytes += self.save_record(id);
        }
    }

    fn current(&self, record: &OperatorRecord, turn: &Turn<'_>) -> OperatorRecord {
        let mut record = record.clone();
        match self.operators.get(record.operator.region).filter(|it| it.id == record.operator.id) {
            Some(running) => record.operator = running.view(turn.now),
            None => record.operator.age_ms = turn.unix.0.saturating_sub(record.started.0),
        }
        record
    }

    pub(in crate::core) fn find_operators(
        &self,
        filter: OperatorFilter,
        turn: &Turn<'_>,
    ) -> Result<Vec<OperatorRecord>, PdError> {
        let limit = check_limit(filter.limit, MAX_OPERATOR_HISTORY)?;
        let ids = filter.id.map_or(0..=u64::MAX, |id| id..=id);
        let is_wanted = |record: &&OperatorRecord| {
            let it = &record.operator;
            it.id > filter.after
                && filter.region.is_none_or(|region| region == it.region)
                && filter.state.is_none_or(|state| state == it.state)
        };
        let records = self.history.records.range(ids).rev().map(|(_, record)| record);
        Ok(records.filter(is_wanted).take(limit).map(|record| self.current(record, turn)).collect())
    }

    /// Like [`Serving::find_operators`], for builds that know no records.
    pub(in crate::core) fn operator_views(
        &self,
        id: Option<u64>,
        turn: &Turn<'_>,
    ) -> Result<Vec<OperatorView>, PdError> {
        let limit = u32::try_from(MAX_OPERATOR_HISTORY).unwrap_or(u32::MAX);
        let records =
            self.find_operators(OperatorFilter { id, limit, ..OperatorFilter::default() }, turn)?;
        Ok(records.into_iter().map(|record| record.operator).collect())
    }

    pub(in crate::core) fn on_cancel_operator(
        &mut self,
        id: u64,
        turn: &mut Turn<'_>,
    ) -> Result<Vec<OperatorRecord>, PdError> {
        let Some(region) = self.history.records.get(&id).map(|record| record.operator.region)
        else {
            return refuse(Code::NotFound, format!("there is no operator {id}"));
        };
        if self.operators.get(region).is_some_and(|operator| operator.id == id) {
            self.cancel_on_request(region, turn.now);
            self.settle_operators(turn);
            self.save_record(id);
        }
        self.find_operators(
            OperatorFilter { id: Some(id), limit: 1, ..OperatorFilter::default() },
            turn,
        )
    }

    fn cancel_on_request(&mut self, region: RegionId, now: Moment) {
        self.operators.give_up(region, OperatorState::Cancelled, "cancelled on request".to_owned());
        self.hold(region, now);
    }
}

impl History {
    /// Marks a record as finished, and drops the oldest if there are too many.
    fn end(&mut self, id: u64) {
        self.ended.push_back(id);
        if self.ended.len() > MAX_OPERATOR_HISTORY
            && let Some(oldest) = self.ended.pop_front()
        {
            self.records.remove(&oldest);
            self.unsaved.remove(&oldest);
            self.obsolete.extend(self.stored.take(&oldest));
        }
    }
}
