//! The rows in which a request with an idempotency key leaves its outcome.
//!
//! | name in an area | content |
//! |---|---|
//! | `idempotency/KEY` | the record, or a pointer to the area that has it |
//! | `idempotency_part/KEY/N` | the rest of a large record |
//! | `idempotency_share/KEY/N` | results that must stay in this strict home, while the record is elsewhere |
//!
//! The record is in the home of the request's first key. While that changes, other areas get pointers, so
//! that any two copies of a request write one row in common. ADR 37 has the rules.
use super::Coordinator;
use super::commit::Finished;
use super::core::places::{Places, Share, take_shares};
use super::idempotency::{StoredOutcome, put_record, record_expiry};
use super::transaction::Transaction;
use crate::queries::indexes::CatalogCopy;
use crate::transactions::resolver::ReadContext;
use crate::{CallOptions, ScanOptions, ServiceError};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use troupe_types::pd::homes::{Area, Homes};
use troupe_types::txn::TxnRow;
use troupe_types::txn::session::{Idempotency, SessionError, TxnSettings};
use troupe_types::{Code, Key, KeyRange, Timestamp, codec};

/// Maximum size of each part of a stored response.
const PART_BYTES: usize = 1 << 20;
const RECORDS: &str = "idempotency/";
/// An adopted pointer may lead to a pointer, which leads to the record.
const MAX_POINTERS: usize = 2;

/// The stored outcome of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    /// In a pointer, this is the area of the record.
    fingerprint: u64,
    /// Number of additional rows that hold the rest of `stored`.
    more: u32,
    /// The first part of an encoded [`StoredOutcome`], and of the list of its shares if it has any.
    /// Empty in a pointer.
    stored: Bytes,
}

fn pointer_to(area: Area) -> Bytes {
    codec::encode(&Record { fingerprint: area.0, more: 0, stored: Bytes::new() }).into()
}

/// Where a request looks for its record, according to one copy of the catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordPlace {
    anchor: Key,
    /// A new record goes to the first.
    areas: Vec<Area>,
}

impl RecordPlace {
    pub(super) fn new(anchor: Option<&Key>, homes: Option<&Homes>) -> Self {
        let anchor = anchor.cloned().unwrap_or_default();
        let areas = homes.map_or_else(|| vec![Area::SHARED], |it| it.record_areas(&anchor));
        Self { anchor, areas }
    }

    /// Returns the key of the record that the request would write.
    pub(super) fn key(&self, idempotency: &Idempotency) -> Key {
        record_key(self.areas[0], idempotency)
    }

    /// Rule 1: a commit must follow a copy that puts the record in the same place.
    pub(super) fn check(&self, copy: &CatalogCopy) -> Result<(), ServiceError> {
        if *self == Self::new(Some(&self.anchor), copy.homes.as_deref()) {
            return Ok(());
        }
        let detail = "a home was set or removed during the commit; retry the transaction";
        Err(ServiceError::new(Code::TxnRolledBack, detail))
    }
}

fn record_key(area: Area, idempotency: &Idempotency) -> Key {
    area.key(format!("{RECORDS}{}", idempotency.key).as_bytes())
}

/// Returns whether `key` is that of the record for `idempotency`, or of a pointer to it.
pub(super) fn is_record_of(key: &Key, idempotency: &Idempotency) -> bool {
    let name = Area::split(key).and_then(|(_, name)| name.strip_prefix(RECORDS.as_bytes()));
    name == Some(idempotency.key.as_bytes())
}

/// Returns the rows of all records without a home.
pub(crate) fn shared_records() -> KeyRange {
    KeyRange::prefix(&Area::SHARED.key(RECORDS.as_bytes()))
}

/// Returns the keys of the rows of one `kind` that continue a record.
fn part_keys(area: Area, kind: &str, idempotency: &Idempotency) -> impl Iterator<Item = Key> {
    (0_u32..)
        .map(move |i| area.key(format!("idempotency_{kind}/{}/{i}", idempotency.key).as_bytes()))
}

fn damaged(why: impl ToString) -> ServiceError {
    ServiceError::new(Code::Corruption, why.to_string())
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ServiceError> {
    codec::decode(bytes).map_err(damaged)
}

impl Coordinator {
    /// Returns the outcome and commit timestamp of an earlier request with the same key, if any.
    ///
    /// # Errors
    /// `IDEMPOTENCY_MISMATCH`, `IDEMPOTENT_IN_PROGRESS`.
    pub(super) async fn stored_outcome(
        &self,
        idempotency: &Idempotency,
        place: &RecordPlace,
        at: &ReadContext,
        options: &CallOptions,
    ) -> Result<Option<(StoredOutcome, Timestamp)>, ServiceError> {
        let Some((area, record, commit_ts)) =
            self.find_record(idempotency, place, at, options).await?
        else {
            return Ok(None);
        };
        if record.fingerprint != idempotency.fingerprint {
            let detail = "this Idempotency-Key was used before; if this is a retry, the first request may have \
                          taken effect: send exactly the same bytes, or read before you repeat it";
            return Err(ServiceError::new(Code::IdempotencyMismatch, detail));
        }
        let read = async |area, kind, count: u32| {
            let keys = Vec::from_iter(part_keys(area, kind, idempotency).take(count as usize));
            let parts = self.reader.read_rows(&keys, at, options).await?;
            let parts: Option<Vec<Bytes>> = parts.into_iter().map(|it| Some(it?.value)).collect();
            parts
                .map(|it| it.concat())
                .ok_or_else(|| damaged("a part of an idempotency record is missing"))
        };
        let mut stored = Vec::from(record.stored);
        stored.extend(read(area, "part", record.more).await?);
        let (mut outcome, rest): (StoredOutcome, _) =
            codec::decode_first(&stored).map_err(damaged)?;
        if let (Ok((_, results)), false) = (&mut outcome, rest.is_empty()) {
            for (area, count) in decode::<Vec<(Area, u32)>>(rest)? {
                for (step, result) in decode::<Share>(&read(area, "share", count).await?)? {
                    *results.get_mut(step).ok_or_else(|| damaged("a result has no step"))? = result;
                }
            }
        }
        Ok(Some((outcome, commit_ts)))
    }

    async fn find_record(
        &self,
        idempotency: &Idempotency,
        place: &RecordPlace,
        at: &ReadContext,
        options: &CallOptions,
    ) -> Result<Option<(Area, Record, Timestamp)>, ServiceError> {
        for mut area in place.areas.iter().copied() {
            for _ in 0..=MAX_POINTERS {
                let row = self.record_row(&record_key(area, idempotency), at, options).await?;
                let Some(TxnRow { value, commit_ts, .. }) = row else { break };
                let record: Record = decode(&value)?;
                if !record.stored.is_empty() {
                    return Ok(Some((area, record, commit_ts)));
                }
                area = Area(record.fingerprint);
            }
        }
        Ok(None)
    }

    /// Makes `area` point to the first `limit` shared records in `range`. Returns the rest of the range.
    pub(crate) async fn adopt_records(
        self: &Arc<Self>,
        area: Area,
        range: KeyRange,
        limit: u32,
        options: &CallOptions,
    ) -> Result<Option<KeyRange>, ServiceError> {
        let mut txn = self.begin(TxnSettings::default(), options).await?;
        let scan = ScanOptions { limit, max_bytes: 1 << 20, reverse: false, keys_only: true };
        let page = self.reader.scan(range, scan, Some(txn.start_ts), options).await?;
        let name = |row: &TxnRow| Area::split(&row.key).map(|(_, name)| area.key(name));
        let keys = Vec::from_iter(page.rows.iter().filter_map(name));
        let mut context = self.reader.context(txn.start_ts);
        context.keys_only = true;
        let own = self.reader.read_rows(&keys, &context, options).await?;
        for ((key, shared), own) in keys.into_iter().zip(&page.rows).zip(own) {
            if own.is_none() && !planted!(RecordsNotAdopted) {
                txn.buffer.put(key, pointer_to(Area::SHARED), shared.expires_at);
            }
        }
        let Finished { outcome, cleanup } = self.commit(&txn, Timestamp::ZERO, options).await;
        self.clean_up(cleanup);
        outcome.map(|_| page.rest)
    }
}

/// Adds the record of the request's outcome to the writes of `txn`. `places` are those of the request.
///
/// # Errors
/// `TOO_LARGE` if a step has returned rows that no single home may store.
pub(super) fn store_record(
    txn: &mut Transaction,
    (idempotency, place): (&Idempotency, RecordPlace),
    places: &Places<'_>,
    outcome: &StoredOutcome,
) -> Result<(), ServiceError> {
    let (area, homes) = (place.areas[0], txn.homes.clone());
    let holder = homes.as_deref().and_then(|it| it.live().find(|home| home.area == area));
    let stored = match homes.as_deref().filter(|_| !places.fit_into(holder)) {
        None => codec::encode(outcome),
        Some(homes) => {
            let mut kept = outcome.clone().map_err(without_keys);
            let results = kept.as_mut().map_or(&mut [][..], |(_, results)| results);
            let shares = take_shares(results, holder, homes).ok_or_else(spans_borders)?;
            let put = |(area, share): (Area, Share)| {
                (
                    area,
                    put_parts(
                        txn,
                        part_keys(area, "share", idempotency),
                        &codec::encode(&share).into(),
                    ),
                )
            };
            let shares = Vec::from_iter(shares.into_iter().map(put));
            [codec::encode(&kept), codec::encode(&shares)].concat()
        }
    };
    let mut stored = Bytes::from(stored);
    let rest = stored.split_off(stored.len().min(PART_BYTES));
    let more = put_parts(txn, part_keys(area, "part", idempotency), &rest);
    let record = Record { fingerprint: idempotency.fingerprint, more, stored };
    put_record(txn, place.key(idempotency), codec::encode(&record).into());
    for other in &place.areas[1..] {
        put_record(txn, record_key(*other, idempotency), pointer_to(area));
    }
    txn.record_place = Some(place);
    Ok(())
}

/// Returns the number of rows that `bytes` take.
fn put_parts(txn: &mut Transaction, keys: impl Iterator<Item = Key>, bytes: &Bytes) -> u32 {
    let (expires_at, mut count) = (Some(record_expiry(txn)), 0);
    for (part, key) in bytes.chunks(PART_BYTES).zip(keys) {
        txn.buffer.put(key, bytes.slice_ref(part), expires_at);
        count += 1;
    }
    count
}

fn without_keys(SessionError { code, .. }: SessionError) -> SessionError {
    let detail = "the first request with this Idempotency-Key was refused; the details were not kept, \
                  because they may name keys of a strict home";
    SessionError { code, detail: detail.to_owned(), txn: None }
}

fn spans_borders() -> ServiceError {
    let detail = "one step returned rows from several strict homes, so its result cannot be kept for the \
                  Idempotency-Key; use one step for each home";
    ServiceError::new(Code::TooLarge, detail)
}
