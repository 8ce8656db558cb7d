//! Decides whether a request is handed to another node. Pure.
use crate::access::Caller;
use std::time::Duration;
use troupe_types::Key;
use troupe_types::access::{Level, Need};
use troupe_types::txn::session::{OneShot, TxnOp};
use troupe_types::txn::whole::WholeRequest;

/// Returns a key from each place that `request` may touch. The first one's leader runs it.
pub(super) fn keys(request: &WholeRequest) -> Vec<&Key> {
    match request {
        WholeRequest::Txn(txn) => {
            let steps = txn.then.iter().chain(&txn.otherwise).flat_map(TxnOp::keys);
            steps.chain(txn.conditions.iter().map(|it| &it.key)).collect()
        }
        WholeRequest::Get { keys } => keys.iter().collect(),
        WholeRequest::Scan { range, .. } => vec![&range.start],
        WholeRequest::Etcd(call) => vec![&call.head],
    }
}

/// Returns whether handing `request` over pays only if PD leads in the same place as its data. Changes to
/// etcd conflict with each other unless one node makes them all, which costs more than any timestamp.
pub(super) fn needs_pd_nearby(request: &WholeRequest) -> bool {
    !matches!(request, WholeRequest::Etcd(call) if !call.is_read_only)
}

/// Returns whether a node that neither knows the caller nor sees its connection would run `request` alike.
pub(super) fn may_leave(request: &OneShot, caller: &Caller) -> bool {
    let has_lease = |step: &TxnOp| matches!(step, TxnOp::Leased { .. });
    let may_write = |key| caller.allows(Need::Key(Level::Write, key));
    // A take must stop when its client is gone, or the rows would be lost.
    !request.takes_rows()
        // The commit checks who owns a lease.
        && (caller.is_admin() || !request.then.iter().chain(&request.otherwise).any(has_lease))
        // Only a writer may hold the turn on a busy key.
        && request.conditions.iter().all(|it| may_write(&it.key))
}

/// Returns whether two nodes at these distances may well be in one place.
pub(super) fn are_alike(one: Duration, other: Duration) -> bool {
    one.abs_diff(other) <= Duration::from_millis(5) + one.max(other) / 10
}

#[cfg(test)]
mod tests;
