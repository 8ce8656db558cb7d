//! Takes indexes from one state to the next. Progress is kept in PD, so any node can take over.
use super::catalog::{CatalogCache, LEASE_MS, after};
use crate::ingest::Ingester;
use crate::routing::{RegionClient, RequestOutcome, remaining_range};
use crate::transactions::coordinator::{Coordinator, Finished, Transaction, settings_for_entries};
use crate::transactions::oracle::Oracle;
use crate::transactions::reader::SnapshotReader;
use crate::transactions::resolver::{LockFilter, LockResolver};
use crate::{CallOptions, ScanOptions, ServiceError};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use troupe_coprocessor::index::{claim_key, claimed_value, entry_key};
use troupe_types::ingest::IngestRow;
use troupe_types::pd::PdRequest;
use troupe_types::pd::homes::Home;
use troupe_types::pd::indexes::{CatalogChange, Duplicate, Index, IndexState};
use troupe_types::request::{RegionBody, RegionReply};
use troupe_types::txn::{LockKind, ReadView, TxnError, TxnRow};
use troupe_types::{Class, Code, Key, KeyRange, Moment, Timestamp};

const PAGE_ROWS: u32 = 1024;
const PAGE_BYTES: u64 = 1 << 20;
/// Entries are sorted and ingested once they reach this size. A larger run might time out while
/// bulk writes are slowed.
const RUN_BYTES: usize = 4 << 20;
/// After this long, a step records its progress and the next index gets a turn.
const STEP_TIME: Duration = Duration::from_secs(1);
/// After a failed step, an index is filled by transactions for this long. In a large index, a run
/// may span too many Regions ever to end in time.
const INGEST_PAUSE: Duration = Duration::from_secs(120);

/// Why a page was not written.
enum Stop {
    Error(ServiceError),
    /// The index is unique, and can never be completed.
    Duplicate(Box<Duplicate>),
}

impl From<ServiceError> for Stop {
    fn from(error: ServiceError) -> Self {
        Self::Error(error)
    }
}

pub(crate) struct IndexBuilder {
    pub(crate) client: Arc<RegionClient>,
    pub(crate) oracle: Arc<Oracle>,
    pub(crate) reader: Arc<SnapshotReader>,
    pub(crate) resolver: Arc<LockResolver>,
    pub(crate) catalog: Arc<CatalogCache>,
    pub(crate) coordinator: Arc<Coordinator>,
    pub(crate) ingester: Arc<Ingester>,
    /// For each index, a state and a timestamp that was taken after seeing it.
    pub(crate) seen: BTreeMap<u64, (IndexState, Timestamp)>,
    /// When to retry each index after a failed step. The backoff keeps it from delaying other indexes.
    pub(crate) retry_at: BTreeMap<u64, Moment>,
    /// When each index whose step has failed may be ingested again.
    pub(crate) ingest_at: BTreeMap<u64, Moment>,
    /// For each index in a strict home, the state that PD has and the exact one, which names a key.
    pub(crate) private: BTreeMap<u64, (IndexState, IndexState)>,
}

impl IndexBuilder {
    pub(crate) fn has_work(&self, leads_pd: impl Fn() -> bool) -> bool {
        !self.due(leads_pd).is_empty()
    }

    /// Returns the indexes that this node should work on. An index in a strict home is built by the node that
    /// leads its first documents, so that they stay in the home.
    fn due(&self, leads_pd: impl Fn() -> bool) -> Vec<Index> {
        let (copy, local) = (self.catalog.latest(), &self.client.local);
        let is_mine = |index: &&Index| match self.is_confined(index) {
            true => local.region_of(&index.definition.prefix).is_some_and(|(_, region)| {
                local.leaseholder(region.id, self.client.now()).is_some()
            }),
            false => leads_pd(),
        };
        copy.catalog.indexes.iter().filter(|it| needs_work(it)).filter(is_mine).cloned().collect()
    }

    fn is_confined(&self, index: &Index) -> bool {
        self.catalog.latest().home_of(&index.definition.prefix).is_some_and(Home::is_strict)
    }

    /// Takes one step for each index that this node is building or dropping.
    pub(crate) async fn run_round(&mut self, leads_pd: bool) {
        let indexes = &self.due(|| leads_pd);
        self.private
            .retain(|id, (state, _)| indexes.iter().any(|it| it.id == *id && it.state == *state));
        self.seen
            .retain(|id, (state, _)| indexes.iter().any(|it| it.id == *id && it.state == *state));
        self.retry_at.retain(|_, until| self.client.now() < *until);
        self.ingest_at.retain(|_, until| self.client.now() < *until);
        for index in indexes {
            if self.retry_at.contains_key(&index.id) && !matches!(index.state, IndexState::Retiring)
            {
                continue;
            }
            let began = self.client.now();
            match self.step(index).await {
                Err(error) if error.code.class() != Class::Conflict => {
                    tracing::warn!(%error, index = index.definition.name, "cannot build or drop an index; will retry");
                    let now = self.client.now();
                    self.retry_at.insert(index.id, now.after(now.since(began) + STEP_TIME));
                    self.ingest_at.insert(index.id, now.after(INGEST_PAUSE));
                }
                Ok(()) | Err(_) => {}
            }
        }
    }

    async fn step(&mut self, index: &Index) -> Result<(), ServiceError> {
        let state = self.private.get(&index.id).map_or(&index.state, |(_, exact)| exact).clone();
        let mut to = match self.next_state(&Index { state, ..index.clone() }).await {
            Ok(to) => to,
            Err(Stop::Duplicate(duplicate)) => Some(IndexState::Failed(duplicate)),
            Err(Stop::Error(error)) => return Err(error),
        };
        if let Some(exact) = to.take_if(|_| self.is_confined(index)) {
            let public = self.without_keys(index, &exact).await?;
            if matches!(exact, IndexState::Filling { .. } | IndexState::Clearing { .. }) {
                self.private.insert(index.id, (public.clone(), exact));
            }
            to = Some(public);
        }
        if to.as_ref() == Some(&index.state) {
            return Ok(());
        }
        let at = self.timestamp().await?;
        let change = CatalogChange::Advance { id: index.id, from: index.state.clone(), to, at };
        let request = PdRequest::ChangeCatalog(Box::new(change));
        self.catalog.fetch(request, at, &self.client.background_options()).await.map(drop)
    }

    /// Returns a state that PD may store for an index in a strict home. Another builder resumes at the start
    /// of the Region, so it may count some rows again.
    async fn without_keys(
        &self,
        index: &Index,
        state: &IndexState,
    ) -> Result<IndexState, ServiceError> {
        let boundary = async |next: &Key, least: Key| {
            let options = &self.client.background_options();
            let route = self.client.route_or_wait(next, options, &mut Default::default()).await?;
            Ok::<_, ServiceError>(route.region.range.start.clone().max(least))
        };
        Ok(match state {
            IndexState::Filling { next, rows } => IndexState::Filling {
                next: boundary(next, index.documents().start).await?,
                rows: *rows,
            },
            IndexState::Clearing { next } => {
                IndexState::Clearing { next: boundary(next, index.claims().start).await? }
            }
            IndexState::Failed(_) => {
                let (value, prefix) = ("(kept in its home)".to_owned(), &index.definition.prefix);
                IndexState::Failed(Box::new(Duplicate {
                    value,
                    keys: [prefix.clone(), prefix.clone()],
                }))
            }
            other => other.clone(),
        })
    }

    /// Does a part of the work that the state of `index` calls for. Returns `None` if the index is gone.
    async fn next_state(&mut self, index: &Index) -> Result<Option<IndexState>, Stop> {
        Ok(match &index.state {
            IndexState::Ready { .. } | IndexState::Failed(_) => Some(index.state.clone()),
            IndexState::Filling { next, rows } => Some(
                match self.walk(index, KeyRange::new(next.clone(), index.documents().end)).await? {
                    (Some(next), more) => IndexState::Filling { next, rows: rows + more },
                    (None, _) => IndexState::Ready { since: self.timestamp().await? },
                },
            ),
            IndexState::Clearing { next } => {
                let (next, _) =
                    self.walk(index, KeyRange::new(next.clone(), index.entries().end)).await?;
                next.map(|next| IndexState::Clearing { next })
            }
            // PD refuses this step until the range is in its home.
            IndexState::Placing => Some(IndexState::DeleteOnly),
            _ if !self.older_copies_have_expired(index).await? => Some(index.state.clone()),
            IndexState::DeleteOnly => Some(IndexState::WriteOnly),
            IndexState::WriteOnly => {
                Some(IndexState::Filling { next: index.documents().start, rows: 0 })
            }
            IndexState::Retiring => Some(IndexState::Abandoned),
            IndexState::Abandoned => Some(IndexState::Clearing { next: index.claims().start }),
        })
    }

    async fn timestamp(&self) -> Result<Timestamp, ServiceError> {
        self.oracle.timestamp(&self.client.background_options()).await
    }

    /// Rule 5.
    async fn older_copies_have_expired(&mut self, index: &Index) -> Result<bool, ServiceError> {
        let now = self.timestamp().await?;
        let (_, since) = self.seen.entry(index.id).or_insert_with(|| (index.state.clone(), now));
        Ok(now > after(*since, LEASE_MS))
    }

    /// Fills or clears the start of `range`. Returns where the rest starts, and the number of rows before it.
    async fn walk(&self, index: &Index, range: KeyRange) -> Result<(Option<Key>, u64), Stop> {
        let until = self.client.now().after(STEP_TIME);
        let (mut left, mut rows, mut limit) = (range.clone(), 0, PAGE_ROWS);
        while left == range || self.client.now() < until {
            match self.run_page(index, left.clone(), limit).await {
                Ok((Some(rest), more)) => (left, rows) = (rest, rows + more),
                Ok((None, more)) => return Ok((None, rows + more)),
                // A smaller page is less likely to meet a writer.
                Err(Stop::Error(error)) if error.code.class() == Class::Conflict && limit > 1 => {
                    limit /= 4
                }
                Err(Stop::Error(_)) if left != range => break,
                Err(stop) => return Err(stop),
            }
        }
        Ok((Some(left.start), rows))
    }

    async fn run_page(
        &self,
        index: &Index,
        range: KeyRange,
        limit: u32,
    ) -> Result<(Option<KeyRange>, u64), Stop> {
        let options = &self.client.background_options();
        let part = self.settled_part(&range, options).await?;
        // Ingestion would skip a claim that another document has, and so overlook the duplicate.
        let may_ingest = self.ingester.is_available()
            && !index.has_claims()
            && !self.ingest_at.contains_key(&index.id);
        // A run that met a lasting lock has written its other entries, and a transaction skips those.
        if !index.state.is_dropped() && limit == PAGE_ROWS && may_ingest {
            let (rest, count) = self.ingest_run(index, part.clone(), options).await?;
            return Ok((remaining_range(&range, &part, rest, false), count));
        }
        let mut txn = self.coordinator.begin(settings_for_entries(), options).await?;
        let page =
            self.reader.scan(part.clone(), page_of(limit), Some(txn.start_ts), options).await?;
        let count = page.rows.len() as u64;
        if index.state.is_dropped() {
            page.rows.into_iter().for_each(|entry| txn.buffer.delete(entry.key));
        } else {
            if index.has_claims() {
                self.put_missing_claims(&mut txn, index, &page.rows, options).await?;
            }
            self.put_missing_entries(&mut txn, index.clone(), page.rows, options).await?;
        }
        let Finished { outcome, cleanup } =
            self.coordinator.commit(&txn, Timestamp::ZERO, options).await;
        self.coordinator.clean_up(cleanup);
        outcome?;
        Ok((remaining_range(&range, &part, page.rest, false), count))
    }

    /// Rule 6. Ingests the entries for the start of `part`. Returns the rest, and the number of documents.
    async fn ingest_run(
        &self,
        index: &Index,
        part: KeyRange,
        options: &CallOptions,
    ) -> Result<(Option<KeyRange>, u64), ServiceError> {
        let (snapshot, until) = (self.timestamp().await?, self.client.now().after(STEP_TIME));
        let (mut left, mut entries, mut bytes) = (Some(part), Vec::new(), 0);
        while let Some(range) = left.take() {
            let page = self.reader.scan(range, page_of(PAGE_ROWS), Some(snapshot), options).await?;
            let (index, documents) = (index.clone(), page.rows);
            let entry = move |row: TxnRow| IngestRow {
                expires_at: row.expires_at,
                ..IngestRow::put(entry_key(&index, &row.key, &row.value), Bytes::new())
            };
            let derive = move || Vec::from_iter(documents.into_iter().map(entry));
            let more = self.ingester.offload(options, derive).await?;
            bytes += more.iter().map(IngestRow::bytes).sum::<usize>();
            entries.extend(more);
            left = page.rest;
            if bytes >= RUN_BYTES || self.client.now() >= until {
                break;
            }
        }
        let (count, options) = (entries.len() as u64, &self.client.background_options());
        options.memory.hold(bytes as u64);
        let sort = move || {
            entries.sort_unstable_by(|a: &IngestRow, b| a.key.cmp(&b.key));
            Arc::<[IngestRow]>::from(entries)
        };
        let sorted = self.ingester.offload(options, sort).await?;
        self.ingester.fill(index.id, sorted, snapshot, options).await?.or_refuse()?;
        Ok((left, count))
    }

    /// Rule 10. Returns a first part of `range` in which no old prewrite is waiting to commit.
    async fn settled_part(
        &self,
        range: &KeyRange,
        options: &CallOptions,
    ) -> Result<KeyRange, ServiceError> {
        let route =
            self.client.route_or_wait(&range.start, options, &mut Default::default()).await?;
        let part = range.intersect(&route.region.range).unwrap_or_else(|| range.clone());
        let old =
            Timestamp::compose(self.timestamp().await?.physical_ms().saturating_sub(LEASE_MS), 0);
        self.stop_commits_until(&part, old, options).await?;
        let filter = LockFilter { max_ts: Some(old), except: None };
        let (mut locks, rest) =
            self.resolver.list_locks(part.clone(), filter, PAGE_ROWS, options).await?;
        locks.retain(|lock| lock.kind != LockKind::Pessimistic);
        match self.resolver.unblock_write(&locks, options).await? {
            Some(alive) => Err(TxnError::Locked(alive.clone().into()).into()),
            None => Ok(KeyRange::new(part.start, rest.map_or(part.end, |rest| rest.start))),
        }
    }

    /// Makes the leader of `part` choose only commit timestamps after `ts`, as a read would.
    async fn stop_commits_until(
        &self,
        part: &KeyRange,
        ts: Timestamp,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let (ranges, view) = (vec![part.clone()], ReadView::at(ts).into());
        let (body, causes) =
            (RegionBody::SnapshotReadIndex { ranges, view }, &mut Default::default());
        match self.client.send_to_leader(&part.start, &body, options, causes).await? {
            RequestOutcome::Reply(RegionReply::ReadIndex(_), _) => Ok(()),
            RequestOutcome::Reply(RegionReply::ReadBlocked(lock), _) => {
                Err(TxnError::Locked(lock).into())
            }
            RequestOutcome::Reply(other, _) => Err(ServiceError::unexpected(&other)),
            RequestOutcome::Moved => {
                Err(ServiceError::new(Code::RegionNotFound, "the Region has split"))
            }
        }
    }

    /// Rule 6. A document whose entry changes often has one already, so it cannot starve the build.
    async fn put_missing_entries(
        &self,
        txn: &mut Transaction,
        index: Index,
        documents: Vec<TxnRow>,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        txn.fills = Some(index.id);
        let entry = move |row: TxnRow| (entry_key(&index, &row.key, &row.value), row.expires_at);
        let entries = move || documents.into_iter().map(entry).unzip();
        let (keys, expiries): (Vec<_>, Vec<_>) =
            self.coordinator.parser.run(&self.client.env, options.deadline, entries).await?;
        let existing =
            self.reader.read_rows(&keys, &self.reader.context(txn.start_ts), options).await?;
        for ((key, expires_at), existing) in keys.into_iter().zip(expiries).zip(existing) {
            if existing.is_none() {
                txn.buffer.put(key, Bytes::new(), expires_at);
            }
        }
        Ok(())
    }

    /// Rule 12. A claim in the snapshot proves that its owner has the value there too.
    async fn put_missing_claims(
        &self,
        txn: &mut Transaction,
        index: &Index,
        documents: &[TxnRow],
        options: &CallOptions,
    ) -> Result<(), Stop> {
        let (copy, documents) = (index.clone(), documents.to_vec());
        let claim = move |row: TxnRow| Some((claim_key(&copy, &row.value)?, row));
        let claims = move || documents.into_iter().filter_map(claim).unzip();
        let (keys, documents): (Vec<_>, Vec<_>) =
            self.coordinator.parser.run(&self.client.env, options.deadline, claims).await?;
        let existing =
            self.reader.read_rows(&keys, &self.reader.context(txn.start_ts), options).await?;
        for ((key, document), existing) in keys.into_iter().zip(documents).zip(existing) {
            match existing.or_else(|| txn.buffer.row(&key)) {
                None => txn.buffer.put(key, document.key, document.expires_at),
                Some(claim) if claim.value == document.key => {}
                Some(claim) => {
                    let value = claimed_value(index, &document.value);
                    let keys = [claim.value, document.key];
                    return Err(Stop::Duplicate(Box::new(Duplicate { value, keys })));
                }
            }
        }
        Ok(())
    }
}

fn page_of(limit: u32) -> ScanOptions {
    ScanOptions { limit, max_bytes: PAGE_BYTES, reverse: false, keys_only: false }
}

fn needs_work(index: &Index) -> bool {
    !matches!(index.state, IndexState::Ready { .. } | IndexState::Failed(_))
}
