//! Locks the first available keys in a list, skipping those locked by other transactions.
use super::TxnContext;
use super::draft::{Decision, Draft, EncodedKey, Held, Stop, has_expired};
use super::pessimistic::lock_key;
use troupe_types::txn::command::LockedKey;
use troupe_types::txn::{PessimisticLock, TxnError, TxnReply};

/// Executes [`troupe_types::TxnCommand::LockFirst`].
///
/// If an earlier delivery of the command already locked some keys, returns those keys. Choosing
/// again could leave behind locks that the client does not know about.
pub(super) fn lock_first(
    request: &PessimisticLock,
    (rows, bytes): (u32, u64),
    context: &TxnContext<'_>,
    draft: &mut Draft,
) -> Decision {
    let mut lock = request.clone();
    let keys = std::mem::take(&mut lock.keys);
    let places: Vec<_> =
        keys.iter().map(|(key, _)| context.open(key, lock.start_ts)).collect::<Result<_, _>>()?;
    let is_repeated =
        |held: &Option<Held>| held.as_ref().is_some_and(|held| is_same(request, held));
    let only_repeated = places.iter().any(|(_, held)| is_repeated(held));
    let (mut rows, mut bytes) = (rows.max(1), bytes);
    let mut has_primary = !lock.primary.is_empty();
    let mut found = Vec::with_capacity(places.len());
    for (place, held) in places {
        let is_full = rows == 0 || bytes == 0;
        if is_full || (only_repeated && !is_repeated(&held)) {
            // A retry does not check the other keys, so they must not be reported as deleted.
            let is_held = !is_full;
            found.push(LockedKey { skipped: true, is_held, ..LockedKey::default() });
            continue;
        }
        if !has_primary {
            lock.primary = place.key.clone();
        }
        let locked = lock_if_free(&lock, (&place, held), context, draft)?;
        if !locked.skipped {
            has_primary = true;
            rows -= 1;
            let value_bytes = locked.value.as_ref().map_or(0, |value| value.len());
            bytes = bytes.saturating_sub(value_bytes as u64);
        }
        found.push(locked);
    }
    Ok(TxnReply::Locked(found))
}

/// Returns whether an earlier delivery of the same request acquired this lock. Each request has a
/// unique `for_update_ts`.
fn is_same(request: &PessimisticLock, held: &Held) -> bool {
    held.is_of(request.start_ts)
        && held.is_pessimistic()
        && held.lock.for_update_ts == request.for_update_ts
}

fn lock_if_free(
    request: &PessimisticLock,
    (place, held): (&EncodedKey<'_>, Option<Held>),
    context: &TxnContext<'_>,
    draft: &mut Draft,
) -> Result<LockedKey, Stop> {
    let passed = LockedKey { skipped: true, is_held: true, ..LockedKey::default() };
    if let Some(other) = place.blocker(held.as_ref(), request.start_ts, false) {
        let has_expired = has_expired(other, request.for_update_ts);
        return Ok(LockedKey { has_expired, ..passed });
    }
    match lock_key((request, false), (place, held, false), context, draft) {
        Err(Stop::Rejected(TxnError::WriteConflict { .. })) => Ok(passed),
        locked => locked,
    }
}
