//! Scans the rows of a database that may be damaged, and names keys for an operator.
use super::{Findings, Stopped};
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use troupe_storage::engine::{Cf, KvSnapshot};
use troupe_storage::error::with_causes;
use troupe_terminal::CliError;
use troupe_types::key::{
    COORDINATOR_KEYSPACE, PREFIX_LEN, RAW_PREFIX, TXN_PREFIX, decode_ordered, keyspace_of,
    prefix_end, successor,
};
use troupe_types::{Key, KeyRange};

/// Receives a row. [`CliError::Corrupt`] marks that row as damaged, and other errors end the scan.
type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> Result<(), CliError> + 'a;

/// The data of a Store.
pub(super) struct Rows {
    pub snapshot: Arc<dyn KvSnapshot>,
    /// The ranges of its replicas, in order.
    pub held: Vec<KeyRange>,
}

impl Rows {
    /// Takes a snapshot of the Store, so call it after the replay.
    pub fn of(stopped: &Stopped) -> Result<Self, CliError> {
        let replicas = stopped.replicas()?;
        let mut held = Vec::from_iter(replicas.iter().filter_map(|it| it.1.range().cloned()));
        held.sort();
        Ok(Self { snapshot: stopped.disks.engine.snapshot(), held })
    }

    /// Returns whether a replica on this Store has `key` in its range.
    pub fn holds(&self, key: &Key) -> bool {
        let after = self.held.partition_point(|range| range.start <= *key);
        self.held[..after].last().is_some_and(|range| range.contains(key))
    }

    /// Cuts `range`, which must have an end, at the replicas' boundaries.
    pub fn pieces(&self, range: &KeyRange) -> Vec<KeyRange> {
        let cuts = self.held.iter().flat_map(|held| [&held.start, &held.end]);
        let cuts = cuts.filter(|key| range.contains(key)).chain([&range.start, &range.end]);
        let cuts = Vec::from_iter(BTreeSet::from_iter(cuts));
        cuts.windows(2).map(|pair| KeyRange::new(pair[0].clone(), pair[1].clone())).collect()
    }

    /// Visits the readable rows of the keys in `range`. A scan cannot step over a damaged block, so
    /// the rest of that Region is read backwards from its end.
    pub fn scan(
        &self,
        cf: Cf,
        range: &KeyRange,
        problems: &mut Findings,
        visit: &mut Visit<'_>,
    ) -> Result<(), CliError> {
        for piece in self.pieces(range) {
            let mut unread = cf.rows(&piece.data_range());
            for reverse in [false, true] {
                let (mut last, mut outcome) = (Vec::new(), Ok(()));
                let scanned = self.snapshot.scan(cf, &unread, reverse, &mut |row, value| {
                    row.clone_into(&mut last);
                    match visit(row, value) {
                        Err(CliError::Corrupt(why)) => {
                            problems.add(format!("{} is damaged: {why}", row_name(cf, row)));
                        }
                        other => outcome = other,
                    }
                    if outcome.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                });
                outcome?;
                let Err(error) = scanned else { break };
                match (last.is_empty(), reverse) {
                    (true, _) => {}
                    (false, false) => unread.start = successor(&last),
                    (false, true) => unread.end = last.into(),
                }
                if reverse {
                    let [from, to] = [&unread.start, &unread.end].map(|row| row_name(cf, row));
                    let why = with_causes(&error);
                    problems.add(format!("the keys from {from} to {to} are damaged: {why}"));
                }
            }
        }
        Ok(())
    }

    /// Lists the clients' keyspaces that have rows. Those after a damaged block are found backwards.
    pub fn keyspaces(&self, problems: &mut Findings) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        for (cf, mode) in
            [(Cf::Default, RAW_PREFIX), (Cf::Write, TXN_PREFIX), (Cf::Lock, TXN_PREFIX)]
        {
            let (mut rest, mut reverse) = (KeyRange::prefix(&[mode]), false);
            while !rest.is_empty() {
                let mut first: Option<[u8; PREFIX_LEN]> = None;
                let scanned = self.snapshot.scan(cf, &rest, reverse, &mut |row, _| {
                    first = row.first_chunk().copied();
                    ControlFlow::Break(())
                });
                if let Err(error) = scanned {
                    if !std::mem::replace(&mut reverse, true) {
                        continue;
                    }
                    problems
                        .add(format!("some keyspaces may be unlisted: {}", with_causes(&error)));
                    break;
                }
                let Some(prefix) = first else { break };
                match reverse {
                    false => rest.start = prefix_end(&prefix),
                    true => rest.end = Key::copy_from_slice(&prefix),
                }
                let is_own =
                    mode == TXN_PREFIX && keyspace_of(&prefix) == Some(COORDINATOR_KEYSPACE);
                found.extend(keyspace_name(&prefix).filter(|_| !is_own));
            }
        }
        found
    }
}

/// Returns a name such as `raw@7`, unless `key` is in no keyspace.
pub(super) fn keyspace_name(key: &[u8]) -> Option<String> {
    match (*key.first()?, keyspace_of(key)?) {
        (RAW_PREFIX, keyspace) => Some(format!("raw@{keyspace}")),
        (TXN_PREFIX, keyspace) => Some(format!("kv@{keyspace}")),
        _ => None,
    }
}

/// Returns a name such as `kv@0:user/7`.
pub(super) fn key_name(key: &[u8]) -> String {
    match keyspace_name(key) {
        Some(keyspace) => format!("{keyspace}:{}", key[PREFIX_LEN..].escape_ascii()),
        None => key.escape_ascii().to_string(),
    }
}

fn row_name(cf: Cf, row: &[u8]) -> String {
    let is_encoded = cf != Cf::Default || row.first() >= Some(&TXN_PREFIX);
    let decoded = decode_ordered(row).filter(|_| is_encoded);
    decoded.map_or_else(|| key_name(row), |(key, _)| key_name(&key))
}
