//! Compares what jobs have copied with the history.
use crate::sim::checkers::changes::{Seen, TrueHistory, compare};
use bytes::Bytes;
use std::collections::BTreeMap;
use troupe_actors::client::kv_service::WatchEvents;
use troupe_jobs::{Checkpoint, Job, Task};
use troupe_types::changes::{Change, ChangeId};
use troupe_types::key::{COORDINATOR_KEYSPACE, JOB_ROWS, PREFIX_LEN, txn_key};
use troupe_types::{KeyRange, Timestamp, codec};

/// A line of a feed: rows, or changes and their resolved timestamp.
type Line = (Vec<Change>, Option<Timestamp>);

/// Takes the place of the JSON that a real feed sends.
pub(super) fn render(events: &WatchEvents, _with_old: bool) -> Vec<u8> {
    let line = match events {
        WatchEvents::Rows(rows) => (rows, None),
        WatchEvents::Changes(changes, resolved) => (changes, Some(*resolved)),
    };
    (hex::encode(codec::encode(&line)) + "\n").into()
}

fn lines(bodies: &[Bytes]) -> impl Iterator<Item = Line> {
    let lines = bodies.iter().flat_map(|body| str::from_utf8(body).unwrap().lines());
    // A file ends with its checkpoint, which is JSON.
    lines
        .filter(|line| !line.starts_with('{'))
        .map(|line| codec::decode(&hex::decode(line).unwrap()).unwrap())
}

/// Checks that a feed's files hold each row and change once, in order.
pub(super) fn files(history: &TrueHistory, job: &Job, files: &[Bytes]) -> Result<(), String> {
    feed(history, job, lines(files))
}

/// Checks a webhook's requests, after dropping the repeats as `docs/using/changes.md` advises.
pub(super) fn webhook(history: &TrueHistory, job: &Job, bodies: &[Bytes]) -> Result<(), String> {
    let (mut rows, mut kept, mut next) = (BTreeMap::new(), Vec::new(), ChangeId::default());
    for (mut changes, resolved) in lines(bodies) {
        if resolved.is_some() {
            changes.retain(|change| change.id >= next);
            next = changes.last().map_or(next, |last| last.id.successor());
            kept.push((changes, resolved));
        } else if kept.is_empty() {
            rows.extend(changes.into_iter().map(|row| (row.id.key.clone(), row)));
        }
    }
    feed(history, job, [(rows.into_values().collect(), None)].into_iter().chain(kept))
}

fn feed(history: &TrueHistory, job: &Job, lines: impl Iterator<Item = Line>) -> Result<(), String> {
    let Task::Feed { with_rows, with_old, .. } = job.task else {
        unreachable!("the job is a feed")
    };
    let range = KeyRange::new(job.ranges[0].start.clone(), job.ranges.last().unwrap().end.clone());
    let (mut seen, mut rows) =
        (Seen { range, with_old, start: job.base, ..Seen::default() }, Vec::new());
    for (changes, resolved) in lines {
        if resolved.is_some() { &mut seen.changes } else { &mut rows }.extend(changes);
        seen.end = resolved.map(ChangeId::after).unwrap_or_default().max(seen.end);
    }
    if Some(seen.end.resolved()) < job.until {
        return Err(format!("it is done, but ends at {}", seen.end.resolved()));
    }
    history.check(&Seen { rows: (with_rows || !rows.is_empty()).then_some(rows), ..seen })
}

/// Checks that each batch left the standby equal to the source at one moment, and that it never went back.
pub(super) fn standby(
    source: &TrueHistory,
    standby: &TrueHistory,
    job: &Job,
) -> Result<(), String> {
    let mut reached = None;
    for (ts, row) in standby.puts(&KeyRange::prefix(&txn_key(COORDINATOR_KEYSPACE, JOB_ROWS))) {
        let resolved = codec::decode::<Checkpoint>(row).unwrap().position.resolved();
        if resolved < std::mem::replace(&mut reached, resolved) {
            return Err(format!("it went back to {resolved:?}"));
        }
        if let Some(resolved) = resolved {
            let range = &job.ranges[0];
            compare("row", &source.rows_at(range, resolved), &standby.rows_at(range, ts))?;
        }
    }
    if reached < job.until { Err(format!("it is done, but ends at {reached:?}")) } else { Ok(()) }
}

/// The claim that a keyspace at one time equals another, or itself, at an earlier time.
#[derive(Debug)]
pub(super) struct Copied {
    pub(super) from: (KeyRange, Timestamp),
    pub(super) to: (KeyRange, Timestamp),
}

impl Copied {
    pub(super) fn check(&self, history: &TrueHistory) -> Result<(), String> {
        let [expected, got] = [&self.from, &self.to].map(|(range, ts)| {
            let rows = history.rows_at(range, *ts).into_iter();
            Vec::from_iter(rows.map(|(key, value)| (&key[PREFIX_LEN..], value)))
        });
        compare("row", &expected, &got)
    }
}
