//! Keeps secondary indexes up to date within a commit. The rules are those of ADR 21.
use super::Coordinator;
use super::core::claims::Transfers;
use super::core::entries::DocumentChange;
use super::core::plan::MAX_LOCK_TTL_MS;
use super::heartbeat::HeartbeatTarget;
use super::transaction::Transaction;
use crate::queries::indexes::CatalogCopy;
use crate::{CallOptions, ServiceError};
use std::collections::BTreeSet;
use std::sync::Arc;
use troupe_types::pd::PdRequest;
use troupe_types::pd::homes::Homes;
use troupe_types::pd::indexes::{Index, Upkeep};
use troupe_types::txn::session::{CommitProtocol, TxnSettings};
use troupe_types::txn::{Mutation, TxnError};
use troupe_types::{Code, Footprint, Key, KeyRange, Timestamp};

/// The number of entries to compute at once.
const CHUNK_ENTRIES: usize = 1024;
/// The number of claims to read at once. Each holds a key.
const CHUNK_CLAIMS: usize = 256;
/// Maximum size of the previous versions that are in memory at once, unless there is only one.
const CHUNK_BYTES: u64 = 2 << 20;
/// Parsing more JSON than this is left to another thread.
const INLINE_BYTES: usize = 64 << 10;
/// Maximum memory for the entries of one transaction.
const MAX_ENTRY_BYTES: u64 = 128 << 20;

/// Returns the settings for a transaction that changes entries without their documents (rule 9).
pub(crate) fn settings_for_entries() -> TxnSettings {
    TxnSettings {
        commit: CommitProtocol::TwoPhase,
        lock_wait_ms: Some(0),
        ..TxnSettings::default()
    }
}

impl Transaction {
    /// Returns the indexes whose entries the transaction may have to change.
    pub(super) fn indexes<'a>(&self, copy: &'a CatalogCopy) -> impl Iterator<Item = &'a Index> {
        let maintained = copy.catalog.indexes.iter().filter(|it| it.state.upkeep() != Upkeep::None);
        maintained.filter(|it| {
            self.fills == Some(it.id) || self.buffer.written_in(it.documents()).next().is_some()
        })
    }
}

impl Coordinator {
    /// Returns whether a commit probably has to read the documents that it deletes in `range`.
    pub(crate) fn is_indexed(&self, range: &KeyRange) -> bool {
        self.catalog.latest().catalog.indexes.iter().any(|it| {
            it.state.upkeep() != Upkeep::None && it.documents().intersect(range).is_some()
        })
    }

    /// Returns the homes as this node last heard of them.
    pub(crate) fn known_homes(&self) -> Option<Arc<Homes>> {
        self.catalog.latest().homes.clone()
    }

    /// Returns the homes that a transaction at `ts` follows, or `None` if there are none.
    pub(crate) async fn homes_at(
        &self,
        ts: Timestamp,
        options: &CallOptions,
    ) -> Result<Option<Arc<Homes>>, ServiceError> {
        match self.catalog.cached(ts) {
            Some(copy) => Ok(copy.homes.clone()),
            None => Ok(Box::pin(self.catalog.valid_at(ts, options)).await?.homes.clone()),
        }
    }

    /// Adds the changes to index entries to `mutations`, and returns the catalog that they follow.
    /// `now` is the transaction's latest timestamp.
    pub(super) async fn add_entries(
        self: &Arc<Self>,
        txn: &Transaction,
        mutations: &mut Vec<Mutation>,
        now: Timestamp,
        options: &CallOptions,
    ) -> Result<Arc<CatalogCopy>, ServiceError> {
        let copy = self.catalog.valid_at(now, options).await?;
        txn.record_place.as_ref().map(|place| place.check(&copy)).transpose()?;
        let indexes: Vec<Index> = txn.indexes(&copy).cloned().collect();
        if !indexes.is_empty() {
            // Boxed, so that the futures of all other commits stay small.
            let entries = Box::pin(self.entries(txn, indexes.into(), options));
            mutations.extend(match txn.primary.clone().filter(|_| txn.locks_early()) {
                Some(primary) => {
                    self.with_heartbeats(
                        HeartbeatTarget::new(txn, primary, MAX_LOCK_TTL_MS),
                        entries,
                    )
                    .await?
                }
                None => entries.await?,
            });
            mutations.sort_by(|a, b| a.key.cmp(&b.key));
        } else if txn.fills.is_some() {
            return Err(indexes_changed());
        }
        Ok(copy)
    }

    async fn entries(
        &self,
        txn: &Transaction,
        indexes: Arc<[Index]>,
        options: &CallOptions,
    ) -> Result<Vec<Mutation>, ServiceError> {
        let keys: BTreeSet<&Key> =
            indexes.iter().flat_map(|it| txn.buffer.written_in(it.documents())).collect();
        let keys: Vec<Key> = keys.into_iter().cloned().collect();
        let max_keys = CHUNK_ENTRIES.div_ceil(indexes.len());
        let (mut left, mut chunk_keys) = (&keys[..], max_keys);
        let (mut entries, mut bytes, held) = (Vec::new(), 0, options.memory.bytes());
        let mut transfers = Transfers::default();
        while let Some(chunk) = left.chunks(chunk_keys).next() {
            match self.entries_of(txn, chunk, indexes.clone(), options).await {
                Ok((more, transferred)) => {
                    bytes += transferred.bytes();
                    transfers.merge(transferred);
                    bytes += more.iter().map(|entry| entry.key.footprint()).sum::<u64>();
                    entries.extend(more);
                    (left, chunk_keys) = (&left[chunk.len()..], (chunk_keys * 2).min(max_keys));
                }
                Err(error) if error.code == Code::TooLarge && chunk.len() > 1 => {
                    chunk_keys = chunk.len().div_ceil(8)
                }
                Err(error) => return Err(error),
            }
            if bytes > MAX_ENTRY_BYTES {
                let detail = format!(
                    "the transaction changes more than {MAX_ENTRY_BYTES} bytes of index entries; split it up"
                );
                return Err(ServiceError::new(Code::TooLarge, detail));
            }
            options
                .memory
                .resize(held + bytes)
                .map_err(|full| ServiceError::new(Code::ServerBusy, full))?;
        }
        let claims = self.claims(txn, transfers, options).await;
        if let Err(error) = &claims
            && let Some(TxnError::Duplicate { index, .. }) = error.txn.as_deref()
        {
            self.check_not_dropped(index, &indexes, options).await?;
        }
        entries.extend(claims?);
        Ok(entries)
    }

    /// Rule 11. The prewrite fails if a claim has changed since it was read here.
    async fn claims(
        &self,
        txn: &Transaction,
        Transfers(transfers): Transfers,
        options: &CallOptions,
    ) -> Result<Vec<Mutation>, ServiceError> {
        let keys = Vec::from_iter(transfers.keys().cloned());
        let (context, mut mutations) = (self.context(txn, txn.for_update_ts), Vec::new());
        for chunk in keys.chunks(CHUNK_CLAIMS) {
            let stored = self.reader.read_rows(chunk, &context, options).await?;
            for (claim, stored) in chunk.iter().zip(stored) {
                mutations.push(transfers[claim].mutation(claim.clone(), stored)?);
            }
        }
        Ok(mutations)
    }

    /// Asks PD whether the one of `indexes` that is called `name` may still refuse a write. This node's copy
    /// of the catalog may be seconds behind, and the others stop deleting claims once the index is dropped.
    async fn check_not_dropped(
        &self,
        name: &str,
        indexes: &[Index],
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let now = self.oracle.timestamp(options).await?;
        let copy = self.catalog.fetch(PdRequest::Catalog, now, options).await?;
        match copy.catalog.named(name) {
            Some(current) if indexes.iter().any(|it| it.id == current.id) => Ok(()),
            Some(_) | None => Err(indexes_changed()),
        }
    }

    /// Rule 2. The prewrite fails if a document has changed since `for_update_ts`.
    async fn entries_of(
        &self,
        txn: &Transaction,
        keys: &[Key],
        indexes: Arc<[Index]>,
        options: &CallOptions,
    ) -> Result<(Vec<Mutation>, Transfers), ServiceError> {
        let mut context = self.context(txn, txn.for_update_ts);
        if keys.len() > 1 {
            context.max_bytes = context.max_bytes.min(CHUNK_BYTES);
        }
        let previous = self.reader.read_rows(keys, &context, options).await?;
        let read_bytes = previous.iter().flatten().map(|row| row.value.len() as u64).sum();
        options.caller.charge_bytes(read_bytes, self.client.now());
        let change = |(key, before)| DocumentChange {
            key: Key::clone(key),
            before,
            after: txn.buffer.row(key),
        };
        let changes: Vec<_> = keys.iter().zip(previous).map(change).collect();
        let bytes = changes.iter().map(DocumentChange::bytes).sum::<usize>();
        let memory = options.memory.clone();
        let derive = move || {
            // A job keeps its data even if the client has gone.
            let _memory = memory;
            let entries = changes.iter().flat_map(|change| change.mutations(&indexes)).collect();
            (entries, Transfers::of(&changes, &indexes))
        };
        if bytes <= INLINE_BYTES {
            Ok(derive())
        } else {
            self.parser.run(&self.client.env, options.deadline, derive).await
        }
    }

    /// Returns a timestamp for the second phase of a commit that has followed `copy` (rules 3 and 4).
    pub(super) async fn commit_timestamp(
        &self,
        txn: &Transaction,
        copy: &CatalogCopy,
        options: &CallOptions,
    ) -> Result<Timestamp, ServiceError> {
        let upkeep = |copy: &CatalogCopy| {
            Vec::from_iter(txn.indexes(copy).map(|it| (it.id, it.state.upkeep())))
        };
        loop {
            let ts = self.oracle.timestamp(options).await?;
            if ts <= copy.valid_until {
                return Ok(ts);
            }
            let newer = self.catalog.valid_at(ts, options).await?;
            txn.record_place.as_ref().map(|place| place.check(&newer)).transpose()?;
            if upkeep(&newer) != upkeep(copy) {
                return Err(indexes_changed());
            } else if ts > newer.catalog.floor {
                return Ok(ts);
            }
        }
    }
}

fn indexes_changed() -> ServiceError {
    ServiceError::new(
        Code::TxnRolledBack,
        "an index was created or dropped during the commit; retry the transaction",
    )
}
