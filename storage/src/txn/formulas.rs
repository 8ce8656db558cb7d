//! A prewrite with [formulas](troupe_types::txn::formula): reads their keys from the transaction's
//! snapshot, and continues as a prewrite of plain values.
//!
//! The read is repeatable, because the caller has raised `max_ts` to the start timestamp. A later
//! delivery skips the transaction's own lock, and its commit record is above the snapshot.
use super::TxnContext;
use super::draft::{Decision, Draft};
use super::prefetched::Prefetched;
use super::prewrite;
use crate::mvcc::view;
use troupe_types::Timestamp;
use troupe_types::txn::formula::{Decline, Effect};
use troupe_types::txn::{MutationOp, Prewrite, ReadView, TxnReply, TxnRow, TxnValue};

/// Executes a [`troupe_types::TxnCommand::Prewrite`] that has formulas.
pub(super) fn prewrite(
    request: &Prewrite,
    context: &TxnContext<'_>,
    draft: &mut Draft,
) -> Decision {
    let formulas = request.mutations.iter().filter(|it| matches!(it.op, MutationOp::Formula(_)));
    let rows = Prefetched::new(context.snapshot, formulas.map(|it| &it.key), request.start_ts)?;
    let context = &TxnContext { snapshot: &rows, ..*context };
    let view = ReadView { bypass: vec![request.start_ts], ..ReadView::at(request.start_ts) };
    let refuse = |reply| prewrite::unless_finished(request, context, Ok(reply));
    let (mut plain, mut sums) = (request.clone(), Vec::new());
    for mutation in &mut plain.mutations {
        let MutationOp::Formula(formula) = &mutation.op else { continue };
        let row = match view::get(context.snapshot, &mutation.key, &view, !formula.needs_value())? {
            TxnValue::Row(row) => row,
            TxnValue::Locked(lock) => return refuse(TxnReply::Blocked(vec![*lock])),
        };
        // A lane's time lags, so the coordinator must judge whether the value has expired.
        if request.start_ts.is_in_lane() && row.as_ref().is_some_and(|it| it.expires_at.is_some()) {
            return refuse(TxnReply::Declined(Decline::Unsuitable));
        }
        let op = match formula.evaluate(row.as_ref()) {
            Ok(op) => op,
            Err(why) => return refuse(TxnReply::Declined(why)),
        };
        if let (Effect::Add(_), MutationOp::Put { value, expires_at }) = (&formula.effect, &op) {
            let (key, value, expires_at) = (mutation.key.clone(), value.clone(), *expires_at);
            sums.push(TxnRow { key, value, commit_ts: Timestamp::ZERO, expires_at });
        }
        mutation.op = op;
    }
    Ok(match prewrite::prewrite(&plain, context, draft)? {
        TxnReply::Prewritten { min_commit_ts, one_pc_commit_ts } => {
            TxnReply::Evaluated { min_commit_ts, one_pc_commit_ts, sums }
        }
        blocked => blocked,
    })
}
