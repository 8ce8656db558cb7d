//! The search behind the exhaustive models of protocols.
use std::collections::BTreeSet;

/// Visits every reachable state, and returns the first violation that `next` reports.
pub fn explore<S: Clone + Ord>(
    start: S,
    next: impl Fn(&S) -> Result<Vec<S>, &'static str>,
) -> Result<(), &'static str> {
    let (mut seen, mut open) = (BTreeSet::from([start.clone()]), vec![start]);
    while let Some(state) = open.pop() {
        open.extend(next(&state)?.into_iter().filter(|it| seen.insert(it.clone())));
    }
    Ok(())
}
