//! One call's rows, from the caller to their leaders.
//!
//! The rows are divided into *shares*, a few of which are in flight. A share usually goes out as one
//! piece. It takes more if it spans Regions, if bulk writes are being slowed, or if rows are deferred.
use super::{CountedIngest, IngestOptions, Ingested, Ingester};
use crate::routing::{Causes, CommandOutcome};
use crate::transactions::resolver::lock_backoff;
use crate::{CallOptions, ServiceError};
use futures::future::{join_all, try_join_all};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use troupe_types::ingest::{IngestRow, Piece, Precedence, Terms, check_timestamps};
use troupe_types::key::RAW_PREFIX;
use troupe_types::pd::indexes::{Index, IndexState, Upkeep};
use troupe_types::txn::{LockInfo, TxnCommand, TxnError, TxnReply};
use troupe_types::{Code, Timestamp};

const PIECE_BYTES: usize = 4 << 20;
/// Enough to build one piece while a second is logged and a third is applied.
const SHARES_IN_FLIGHT: usize = 3;
/// Rows that are spread thinly make many small pieces, which share a turn and are sent together.
const REGIONS_PER_ROUND: usize = 64;

/// Why a load ends early.
enum Stop {
    Unsuitable(ServiceError),
    Failed(ServiceError),
}

impl From<ServiceError> for Stop {
    fn from(error: ServiceError) -> Self {
        Self::Failed(error)
    }
}

struct Load<'a> {
    ingester: &'a Ingester,
    rows: Arc<[IngestRow]>,
    how: IngestOptions,
    /// The index whose entries the rows are.
    fills: Option<u64>,
    start_ts: Timestamp,
    options: &'a CallOptions,
    /// Shrinks if `raft.max-entry-bytes` turns out to be lower.
    piece_bytes: AtomicUsize,
    shares: Mutex<VecDeque<Range<usize>>>,
    written: Mutex<Vec<Range<usize>>>,
}

/// The rows of a share that are not written yet, by their positions in the load.
#[derive(Default)]
struct Share {
    unsent: Vec<usize>,
    deferred: Vec<usize>,
    locks: Vec<LockInfo>,
    /// Whether a piece has gone unanswered.
    is_in_doubt: bool,
}

/// A piece, with the positions and the size of its rows.
struct Packed {
    piece: Piece,
    positions: Vec<usize>,
    bytes: usize,
}

impl Ingester {
    /// Ingests `rows`, and returns once no piece is in flight.
    pub(crate) async fn load(
        &self,
        rows: Arc<[IngestRow]>,
        how: IngestOptions,
        fills: Option<u64>,
        options: &CallOptions,
    ) -> CountedIngest {
        let (written, stop) = match self.begin(rows, how, fills, options).await {
            Ok(load) => load.run().await,
            Err(stop) => (Vec::new(), Some(stop)),
        };
        let outcome = match stop {
            None => Ok(Ingested::Done),
            Some(Stop::Unsuitable(why)) => Ok(Ingested::Unsuitable(why)),
            Some(Stop::Failed(error)) => Err(options.caller.censor(error)),
        };
        (written, outcome)
    }

    async fn begin<'a>(
        &'a self,
        rows: Arc<[IngestRow]>,
        mut how: IngestOptions,
        fills: Option<u64>,
        options: &'a CallOptions,
    ) -> Result<Load<'a>, Stop> {
        if !self.is_available() {
            let detail = "files can be ingested only once every node has been upgraded";
            return Err(Stop::Unsuitable(ServiceError::new(Code::NotSupported, detail)));
        }
        if rows.first().is_some_and(|row| row.key.first() == Some(&RAW_PREFIX)) {
            how.precedence = Precedence::Overwrite;
        }
        let (start_ts, all) = (self.oracle.timestamp(options).await?, rows.clone());
        let divide =
            move || check_timestamps(&all, how.precedence, start_ts).map(|()| divide(&all));
        let shares = self.offload(options, divide).await?;
        Ok(Load {
            ingester: self,
            rows,
            how,
            fills,
            start_ts,
            options,
            piece_bytes: AtomicUsize::new(usize::MAX),
            shares: Mutex::new(shares.map_err(|why| ServiceError::new(Code::BadParameter, why))?),
            written: Mutex::default(),
        })
    }
}

impl Load<'_> {
    async fn run(self) -> (Vec<Range<usize>>, Option<Stop>) {
        let lanes = join_all((0..SHARES_IN_FLIGHT).map(|_| self.send_shares())).await;
        let gravest = lanes.into_iter().filter_map(Result::err).max_by_key(|stop| match stop {
            Stop::Unsuitable(_) => None,
            Stop::Failed(error) => Some(error.code == Code::OutcomeUnknown),
        });
        (self.written.into_inner(), gravest)
    }

    async fn send_shares(&self) -> Result<(), Stop> {
        loop {
            let Some(positions) = self.shares.lock().pop_front() else { return Ok(()) };
            let mut share = Share { unsent: positions.collect(), ..Share::default() };
            let Err(mut stop) = self.send_share(&mut share).await else { continue };
            self.shares.lock().clear();
            if let Stop::Failed(error) = &mut stop
                && share.is_in_doubt
            {
                error.code = Code::OutcomeUnknown;
            }
            return Err(stop);
        }
    }

    async fn send_share(&self, share: &mut Share) -> Result<(), Stop> {
        let (Ingester { client, resolver, .. }, mut waits) = (self.ingester, 0);
        loop {
            while !share.unsent.is_empty() {
                self.take_turn(share).await?;
            }
            if share.deferred.is_empty() {
                return Ok(());
            }
            let locks = std::mem::take(&mut share.locks);
            if let Some(alive) = resolver.unblock_write(&locks, self.options).await? {
                let pause = lock_backoff(waits);
                // Give up while the cause is known. A piece that times out has an unknown outcome.
                if client.now().after(4 * pause) >= self.options.deadline {
                    return Err(Stop::Failed(TxnError::Locked(alive.clone().into()).into()));
                }
                client.back_off(pause, self.options.deadline).await;
                waits += 1;
            }
            share.unsent = std::mem::take(&mut share.deferred);
            share.unsent.sort();
        }
    }

    async fn take_turn(&self, share: &mut Share) -> Result<(), Stop> {
        let first = &self.rows[share.unsent[0]].key;
        let turn = self.ingester.client.bulk_turn(first, self.options).await?;
        self.send_round(share, turn.max_bytes).await
    }

    /// Makes one attempt to write the first unsent rows, with one piece for each of their Regions.
    async fn send_round(&self, share: &mut Share, max_bytes: usize) -> Result<(), Stop> {
        let (options, max_bytes) =
            (self.options, self.piece_bytes.load(Ordering::Relaxed).min(max_bytes));
        let groups = self.group_by_region(&share.unsent).await?;
        // Each piece needs its own terms: a reader that has waited for one ignores every lock of that attempt.
        let (rows, terms) =
            (self.rows.clone(), try_join_all(groups.iter().map(|_| self.terms())).await?);
        let pieces =
            self.ingester.offload(options, move || pack(&rows, groups, terms, max_bytes)).await?;
        share.unsent.drain(..pieces.iter().map(|piece| piece.positions.len()).sum::<usize>());
        let mut outcome = Ok(());
        let sent: Vec<_> = pieces.into_iter().map(|piece| self.send_piece(piece)).collect();
        // Last first, so that the rows that go back to the front stay in order.
        for (packed, result, causes) in join_all(sent).await.into_iter().rev() {
            share.is_in_doubt |= causes.may_have_arrived();
            outcome = outcome.and(self.note_result(share, packed, result));
        }
        Ok(outcome?)
    }

    async fn group_by_region(
        &self,
        mut positions: &[usize],
    ) -> Result<Vec<Vec<usize>>, ServiceError> {
        let (client, mut groups, mut causes) =
            (&self.ingester.client, Vec::new(), Causes::default());
        while !positions.is_empty() && groups.len() < REGIONS_PER_ROUND {
            let route = client
                .route_or_wait(&self.rows[positions[0]].key, self.options, &mut causes)
                .await?;
            let is_inside = |at: &usize| route.region.range.contains(&self.rows[*at].key);
            let (group, rest) = positions.split_at(positions.partition_point(is_inside).max(1));
            groups.push(group.to_vec());
            positions = rest;
        }
        Ok(groups)
    }

    async fn send_piece(
        &self,
        packed: Packed,
    ) -> (Packed, Result<CommandOutcome, ServiceError>, Causes) {
        let (command, mut causes) =
            (TxnCommand::Ingest(Box::new(packed.piece.clone())), Causes::default());
        let (client, first) = (&self.ingester.client, &packed.piece.span.start);
        let result = client.send_command(first, command, self.options, &mut causes).await;
        (packed, result, causes)
    }

    /// Records a piece's rows as written, as deferred, or as unsent again.
    fn note_result(
        &self,
        share: &mut Share,
        Packed { positions, bytes, .. }: Packed,
        result: Result<CommandOutcome, ServiceError>,
    ) -> Result<(), ServiceError> {
        use CommandOutcome::{Answer, Moved};
        match result {
            Ok(Answer(Ok(TxnReply::Ingested { deferred, locks }))) => {
                self.note_written(share, positions, &deferred);
                share.locks.extend(locks);
                return Ok(());
            }
            // The next attempt has new routes and terms.
            Ok(
                Moved | Answer(Err(TxnError::CommitTsExpired { .. } | TxnError::RolledBack { .. })),
            ) => {}
            Err(error) if error.code == Code::TooLarge && positions.len() > 1 => {
                self.piece_bytes.fetch_min(bytes / 2, Ordering::Relaxed);
            }
            Ok(Answer(Ok(other))) => return Err(ServiceError::unexpected(&other)),
            Ok(Answer(Err(error))) => return Err(error.into()),
            Err(error) => return Err(error),
        }
        share.unsent.splice(0..0, positions);
        Ok(())
    }

    fn note_written(&self, share: &mut Share, positions: Vec<usize>, deferred: &[u32]) {
        let mut written = self.written.lock();
        for (in_piece, at) in (0..).zip(positions) {
            if deferred.binary_search(&in_piece).is_ok() {
                share.deferred.push(at);
            } else if let Some(run) = written.last_mut().filter(|run| run.end == at) {
                run.end += 1;
            } else {
                written.push(at..at + 1);
            }
        }
    }

    /// Returns the terms of a new attempt. Like any commit, it must land between the floor and the
    /// ceiling of a copy of the catalog (rules 3 and 4 of ADR 21).
    async fn terms(&self) -> Result<Terms, Stop> {
        let not_after = self.how.not_after.unwrap_or(Timestamp::MAX);
        loop {
            let attempt_ts = self.ingester.oracle.timestamp(self.options).await?;
            if attempt_ts >= not_after {
                let detail = "the time allowed for writing these rows has passed";
                return Err(ServiceError::new(Code::DeadlineExceeded, detail).into());
            }
            let copy = self.ingester.catalog.valid_at(attempt_ts, self.options).await?;
            self.check_indexes(&copy.catalog.indexes)?;
            if attempt_ts >= copy.catalog.floor {
                let (precedence, start_ts) = (self.how.precedence, self.start_ts);
                let max_commit_ts = copy.valid_until.min(not_after);
                return Ok(Terms { precedence, start_ts, attempt_ts, max_commit_ts });
            }
        }
    }

    fn check_indexes(&self, indexes: &[Index]) -> Result<(), Stop> {
        let mut filling =
            indexes.iter().filter(|it| matches!(it.state, IndexState::Filling { .. }));
        if self.fills.is_some_and(|id| filling.all(|index| index.id != id)) {
            let detail = "the index is no longer being filled";
            return Err(ServiceError::new(Code::TxnRolledBack, detail).into());
        }
        for index in indexes.iter().filter(|index| index.state.upkeep() != Upkeep::None) {
            let (prefix, name) = (&index.definition.prefix, &index.definition.name);
            let next = self.rows.get(self.rows.partition_point(|row| row.key < *prefix));
            if next.is_some_and(|row| row.key.starts_with(prefix)) {
                let detail =
                    format!("a key is covered by the index {name}; write it through the JSON API");
                return Err(Stop::Unsuitable(ServiceError::new(Code::NotSupported, detail)));
            }
        }
        Ok(())
    }
}

/// Divides `rows` into shares of about the same size, so that the last is not too small for a file.
/// Their number is rounded to the nearest, because each costs ten syncs, and callers overshoot a little.
fn divide(rows: &[IngestRow]) -> VecDeque<Range<usize>> {
    let total: usize = rows.iter().map(IngestRow::bytes).sum();
    let target = total.div_ceil(((total + PIECE_BYTES / 2) / PIECE_BYTES).max(1));
    let (mut shares, mut start, mut bytes) = (VecDeque::new(), 0, 0);
    for (row, end) in rows.iter().zip(1..) {
        bytes += row.bytes();
        if bytes >= target || end == rows.len() {
            shares.push_back(start..end);
            (start, bytes) = (end, 0);
        }
    }
    shares
}

/// Packs a piece for each of `groups`, until they hold `max_bytes` together. Takes at least one row.
fn pack(
    rows: &[IngestRow],
    groups: Vec<Vec<usize>>,
    terms: Vec<Terms>,
    max_bytes: usize,
) -> Vec<Packed> {
    let (mut pieces, mut total) = (Vec::new(), 0);
    for (mut positions, terms) in groups.into_iter().zip(terms) {
        let fits = |row: &&IngestRow| {
            let is_first = total == 0;
            total += row.bytes();
            is_first || total <= max_bytes
        };
        let taken = Vec::from_iter(positions.iter().map(|at| &rows[*at]).take_while(fits));
        if taken.is_empty() {
            break;
        }
        positions.truncate(taken.len());
        let bytes = taken.iter().map(|row| row.bytes()).sum();
        pieces.push(Packed { piece: Piece::pack(&taken, terms), positions, bytes });
    }
    pieces
}

#[cfg(test)]
mod tests;
