//! Applies changes to this cluster as new versions, so that indexes, watches and feeds see them.
use crate::create::user_keys;
use crate::fence::{Fence, LANES};
use crate::job::{Batch, Checkpoint};
use crate::table::row_key;
use crate::{Jobs, Result, fail};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use troupe_actors::client::kv_service::{CallOptions, IngestOptions, Ingested};
use troupe_types::changes::Change;
use troupe_types::command::RawChange;
use troupe_types::ingest::IngestRow;
use troupe_types::key::{PREFIX_LEN, RAW_PREFIX};
use troupe_types::raw_value::RawValue;
use troupe_types::txn::session::TxnOp;
use troupe_types::{Code, Footprint, Timestamp, UnixMillis, codec};

const WRITE_BYTES: u64 = 512 << 10;
const WRITE_KEYS: usize = 1024;
/// With this timeout, an ingestion waits about two seconds for its turn, which leaves time within the lease.
const INGEST_TIMEOUT: Duration = Duration::from_secs(14);
/// PD keeps no smaller shift.
const MIN_SHIFT_MS: u64 = 30_000;

/// Returns the last timestamp at which an ingestion that starts now may commit.
pub(crate) type IngestUntil<'a> = &'a dyn Fn() -> Timestamp;

/// Returns the last change of each key in key order: those of raw keys, and the others.
fn net_changes(changes: &[Change]) -> (Vec<&Change>, Vec<&Change>) {
    let is_raw = |change: &&Change| change.id.key.first() == Some(&RAW_PREFIX);
    if changes.is_sorted_by(|a, b| a.id.key < b.id.key) {
        return changes.iter().partition(is_raw);
    }
    let mut last = BTreeMap::new();
    last.extend(changes.iter().map(|change| (&change.id.key, change)));
    last.into_values().partition(is_raw)
}

fn chunks<'a>(changes: &'a [&'a Change]) -> impl Iterator<Item = &'a [&'a Change]> {
    let (mut keys, mut bytes) = (0, 0);
    changes.split_inclusive(move |change| {
        (keys, bytes) = (keys + 1, bytes + change.footprint());
        let is_full = keys == WRITE_KEYS || bytes >= WRITE_BYTES;
        if is_full {
            (keys, bytes) = (0, 0);
        }
        is_full
    })
}

/// Returns the time by which a value that was written at `ts` expires. The oracle shows `now` at `date`.
///
/// An expiry is measured like the timestamp of its change, which may be from before this cluster's
/// timestamps got ahead, or from another cluster.
pub(crate) fn now_for(
    ts: Timestamp,
    now: UnixMillis,
    date: UnixMillis,
    shift_ms: u64,
) -> UnixMillis {
    // A node that has just started gets timestamps before it hears of the shift.
    let ahead_ms = now.get().saturating_sub(date.get());
    let shift_ms = if shift_ms == 0 && ahead_ms > MIN_SHIFT_MS { ahead_ms } else { shift_ms };
    let is_unshifted = ts.physical_ms() + shift_ms / 2 < now.get();
    if is_unshifted { UnixMillis(now.get().saturating_sub(shift_ms)) } else { now }
}

/// Returns the row that has the effect of `change` at `now`, which is `own_now` by the clock of its expiry.
pub(crate) fn ingest_row(change: &Change, now: UnixMillis, own_now: UnixMillis) -> IngestRow {
    let key = change.id.key.clone();
    match change.new.clone() {
        Some(RawValue { value, expires_at }) if key.first() == Some(&RAW_PREFIX) => {
            IngestRow { expires_at, ..IngestRow::put(key, value) }
        }
        Some(new) if !new.is_expired(own_now) => {
            let moved = |at: UnixMillis| now.get().saturating_add(at.get() - own_now.get());
            let expires_at = new.expires_at.map(moved).map(UnixMillis);
            IngestRow { expires_at, ..IngestRow::put(key, new.value) }
        }
        Some(_) | None => IngestRow::delete(key),
    }
}

impl Jobs {
    fn txn_ops(&self, changes: &[&Change]) -> Vec<TxnOp> {
        let now = self.service().cluster_time();
        let clock = &self.service().env().clock;
        let (date, shift_ms) = (clock.unix(), clock.shift().ms);
        let op = |change: &&Change| {
            let now = now_for(change.id.ts, now, date, shift_ms);
            match (change.id.key.clone(), change.new.clone().filter(|it| !it.is_expired(now))) {
                (key, Some(RawValue { value, expires_at })) => {
                    TxnOp::Put { key, value, ttl_ms: expires_at.map(|at| at.get() - now.get()) }
                }
                (key, None) => TxnOp::Delete { key },
            }
        };
        changes.iter().map(op).collect()
    }

    async fn write_raw(&self, changes: &[&Change], options: &CallOptions) -> Result<()> {
        let put = |RawValue { value, expires_at }| RawChange::Put { value, expires_at };
        for chunk in chunks(changes) {
            let writes = chunk
                .iter()
                .map(|it| (it.id.key.clone(), it.new.clone().map_or(RawChange::Delete, put)));
            if let Some((_, error)) =
                self.service().raw_write(writes.collect(), options).await.failed.pop()
            {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Ingests sorted rows of one key space. Returns `false` if they need ordinary writes.
    async fn ingest(&self, rows: &[&Change], until: IngestUntil<'_>) -> Result<bool> {
        let (now, clock) = (self.service().cluster_time(), &self.service().env().clock);
        let (date, shift_ms) = (clock.unix(), clock.shift().ms);
        let row = |it: &&Change| ingest_row(it, now, now_for(it.id.ts, now, date, shift_ms));
        let mut rows: Arc<[IngestRow]> = rows.iter().map(row).collect();
        while !rows.is_empty() {
            let (not_after, deadline) = (until(), self.service().env().now().after(INGEST_TIMEOUT));
            let how = IngestOptions { not_after: Some(not_after), ..IngestOptions::default() };
            let options = CallOptions { deadline, ..self.options() };
            let (written, outcome) =
                self.service().ingest_counted(rows.clone(), how, &options).await;
            if outcome.is_ok() || written.iter().all(|it| it.is_empty()) {
                return Ok(matches!(outcome?, Ingested::Done));
            }
            // A paced batch can take several leases.
            self.until_after(not_after).await?;
            let rest = (0..rows.len()).filter(|i| !written.iter().any(|it| it.contains(i)));
            rows = rest.map(|i| rows[i].clone()).collect();
        }
        Ok(true)
    }

    /// Applies `changes` in many writes. Safe to repeat. `ingest_until` is only for rows in an empty range.
    pub(crate) async fn write_all(
        &self,
        changes: &[Change],
        fence: Fence,
        ingest_until: Option<IngestUntil<'_>>,
    ) -> Result<()> {
        let (mut raw, mut txn) = net_changes(changes);
        for rows in [&mut raw, &mut txn] {
            if let Some(until) = ingest_until
                && self.ingest(rows, until).await?
            {
                rows.clear();
            }
        }
        for chunk in chunks(&raw) {
            let _turn = self.service().bulk_turn(&chunk[0].id.key, &self.options()).await?;
            self.write_raw(chunk, &self.options()).await?;
        }
        // Wait for all of them, so that none is still running when the next batch starts.
        let lanes = (0..LANES).map(|lane| self.write_lane(&txn, fence, lane));
        join_all(lanes).await.into_iter().collect()
    }

    /// Commits the share of `changes` that falls to `lane`.
    async fn write_lane(&self, changes: &[&Change], fence: Fence, lane: usize) -> Result<()> {
        for chunk in chunks(changes).skip(lane).step_by(LANES) {
            let _turn = self.service().bulk_turn(&chunk[0].id.key, &self.options()).await?;
            self.write_fenced(fence, lane, self.txn_ops(chunk)).await?;
        }
        Ok(())
    }

    /// Applies an encoded batch from another cluster's feed if it is the next one, and returns that feed's
    /// encoded checkpoint and whether the feed is new. The transactional changes and the checkpoint commit together.
    pub async fn apply_feed(&self, body: &[u8], options: &CallOptions) -> Result<(Vec<u8>, bool)> {
        let allowed = user_keys();
        let is_valid = |batch: &Batch| {
            batch.end.batches > 0
                && batch.changes.iter().all(|it| {
                    it.id.key.len() >= PREFIX_LEN
                        && allowed.iter().any(|range| range.contains(&it.id.key))
                })
        };
        let Some(Batch { changes, end, .. }) = codec::decode(body).ok().filter(is_valid) else {
            return fail(Code::BadEncoding, "the body is not a batch from a feed");
        };
        let (key, (raw, txn)) = (row_key("received", &end.job.to_string()), net_changes(&changes));
        loop {
            let version = match self.read_row::<Checkpoint>(key.clone(), options).await? {
                Some((_, version)) if planted!(StandbyTakesRepeats) => version,
                Some((reached, _)) if reached.batches >= end.batches => {
                    return Ok((codec::encode(&reached), false));
                }
                Some((reached, version)) if reached.batches + 1 == end.batches => version,
                None if end.batches == 1 => {
                    self.check_not_own_feed(end.job, options).await.map(|()| Timestamp::ZERO)?
                }
                Some(_) | None => {
                    return fail(
                        Code::JobConflict,
                        "this cluster has not received the feed's earlier batches; start a new feed",
                    );
                }
            };
            self.write_raw(&raw, options).await?;
            let mut ops = self.txn_ops(&txn);
            ops.push(TxnOp::Put {
                key: key.clone(),
                value: codec::encode(&end).into(),
                ttl_ms: None,
            });
            if self.if_unchanged(key.clone(), version, ops, options).await? {
                return Ok((codec::encode(&end), end.batches == 1));
            }
        }
    }

    async fn check_not_own_feed(&self, id: Timestamp, options: &CallOptions) -> Result<()> {
        if self.list(options).await?.iter().any(|job| job.id == id) {
            return fail(Code::JobConflict, "a cluster cannot receive its own feed");
        }
        Ok(())
    }
}
