//! The stored part of a [turn](troupe_types::txn::turn): it comes only once its keys are unlocked.
use super::draft::Stop;
use super::{Outcome, TxnContext};
use troupe_types::txn::{TurnRequest, TxnReply};

/// Executes [`troupe_types::TxnCommand::Turn`], which changes nothing.
pub(super) fn check(request: &TurnRequest, context: &TxnContext<'_>) -> Result<Outcome, Stop> {
    for key in &request.keys {
        let (place, held) = context.open(key, request.ticket)?;
        if let Some(lock) = place.blocker(held.as_ref(), request.ticket, false) {
            return Ok(Outcome::Wait(Box::new(lock.info(key.clone()))));
        }
    }
    Ok(Outcome::Reply(TxnReply::Turn { has_come: true, waited_for: None }))
}
