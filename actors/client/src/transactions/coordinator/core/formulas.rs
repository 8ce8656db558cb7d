//! Decides which one-shot transactions the leaders can evaluate, and translates them to formulas.
use troupe_types::Key;
use troupe_types::txn::formula::{Effect, Formula};
use troupe_types::txn::session::{Condition, OneShot, TxnIsolation, TxnMode, TxnOp, TxnOpResult};
use troupe_types::txn::{Mutation, MutationOp, TxnRow};

/// Limits on a request. They keep it far below all limits that reading its keys would check.
const MAX_STEPS_AND_CONDITIONS: usize = 64;
const MAX_BYTES: usize = 64 << 10;

/// Returns whether `request` reads only to add or to test, and formulas are likely to save work.
///
/// A false condition leaves locks to roll back in the other Regions. So a request without sums, which
/// may well expect to fail, fits only if it has a single key.
#[must_use]
pub fn fits(request: &OneShot) -> bool {
    let OneShot { conditions, then, otherwise, settings, idempotency } = request;
    let is_add = |op: &TxnOp| matches!(op, TxnOp::Add { .. });
    let is_only_write =
        |key: &Key| then.iter().filter(|op| op.written_key() == Some(key)).count() == 1;
    let is_simple = |op: &TxnOp| match op {
        TxnOp::Add { key, .. } => is_only_write(key),
        _ => matches!(op, TxnOp::Put { .. } | TxnOp::Delete { .. }),
    };
    (1..=MAX_STEPS_AND_CONDITIONS.saturating_sub(conditions.len())).contains(&then.len())
        && (then.iter().any(is_add) || (!conditions.is_empty() && has_one_key(request)))
        && settings.mode == TxnMode::Optimistic
        && settings.isolation == TxnIsolation::Snapshot
        && idempotency.is_none()
        && then.iter().all(is_simple)
        && otherwise.iter().all(|op| matches!(op, TxnOp::Get { .. } | TxnOp::Scan { .. }))
        && !conditions.iter().any(|it| matches!(it.condition, Condition::Field(..)))
        && request.approximate_bytes() <= MAX_BYTES
}

/// Returns the keys that `request` tests, or writes if its conditions hold.
pub fn keys(request: &OneShot) -> impl Iterator<Item = &Key> {
    let tested = request.conditions.iter().map(|compare| &compare.key);
    tested.chain(request.then.iter().filter_map(TxnOp::written_key))
}

/// Returns whether all [`keys`] are the same.
#[must_use]
pub fn has_one_key(request: &OneShot) -> bool {
    let mut keys = keys(request);
    let first = keys.next();
    keys.all(|key| Some(key) == first)
}

/// Returns whether one key's unmet conditions are the whole answer: no other condition could be an
/// error, and no step runs instead.
#[must_use]
pub fn ends_when_unmet(request: &OneShot) -> bool {
    request.otherwise.is_empty() && request.conditions.windows(2).all(|it| it[0].key == it[1].key)
}

/// Turns each of `mutations` whose key `request` tests or adds to into a formula.
pub fn attach(mutations: &mut [Mutation], request: &OneShot) {
    for Mutation { key, op, .. } in mutations {
        let tests = request.conditions.iter().filter(|compare| compare.key == *key);
        let conditions: Vec<Condition> = tests.map(|compare| compare.condition.clone()).collect();
        let added = request.then.iter().find_map(|step| match step {
            TxnOp::Add { key: target, by } if *target == *key => Some(*by),
            _ => None,
        });
        let effect = match (added, op.clone()) {
            (Some(by), _) => Effect::Add(by),
            (None, _) if conditions.is_empty() => continue,
            (None, MutationOp::Put { value, expires_at }) => Effect::Put { value, expires_at },
            (None, MutationOp::Delete) => Effect::Delete,
            (None, _) => Effect::Keep,
        };
        *op = MutationOp::Formula(Box::new(Formula { conditions, effect }));
    }
}

/// Returns the results of `steps`, or `None` if one of their sums is missing.
#[must_use]
pub fn results(steps: &[TxnOp], sums: &[TxnRow]) -> Option<Vec<TxnOpResult>> {
    let result = |step: &TxnOp| match step {
        TxnOp::Add { key, .. } => {
            let sum = sums.iter().find(|sum| sum.key == *key)?;
            Some(TxnOpResult::Value(Some(sum.clone())))
        }
        _ => Some(TxnOpResult::Done),
    };
    steps.iter().map(result).collect()
}
