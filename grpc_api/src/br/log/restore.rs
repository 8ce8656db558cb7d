//! BR's calls in `br restore point`, once it has restored the full backup.
//!
//! | call | in TiKV | here |
//! |---|---|---|
//! | `RawBatchPut` | stores the entries of TiDB's schema | applies them as [versions](super::versions) |
//! | `Apply` | stores the entries of some files | likewise |
//! | `ClearFiles` | removes downloads | checks that no commit lacks its value |
//! | setting `gc.ratio-threshold` | stops garbage collection, and restarts it at the end | removes the notes at the end |
//!
//! BR remembers which files it has applied, and ignores errors in the last two calls. So every `Apply` has
//! its whole effect before it returns, and the notes stay for as long as BR may resume.
use super::unpack::Part;
use super::versions::{self, Entry, Notes, condense};
use super::{Result, SCHEMA_PREFIX, check_api, invalid, may_pass};
use crate::br::cipher::is_enabled;
use crate::br::failure;
use crate::br::record::Family;
use crate::br::storage::Object;
use crate::call::Call;
use crate::exchange::Exchange;
use crate::import::blocking;
use crate::proto::import_sstpb::{ApplyRequest, ApplyResponse, KvMeta, RewriteRule};
use crate::proto::kvrpcpb::{Ignored, RawBatchPutRequest, RawPair};
use crate::view::Space;
use serde_json::Value;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};
use tonic::Status;
use troupe_actors::client::kv_service::{ScanOptions, ServiceError};
use troupe_actors::runtime::env::spread;
use troupe_types::command::SMALL_READ;
use troupe_types::{Code, KeyRange, Moment};

/// The number of calls that a node works on. Each holds one batch of entries.
const TURNS: usize = 4;
const BATCH_BYTES: usize = 8 << 20;
/// The memory for compressed parts. A larger part waits until it is the only one.
const DOWNLOAD_BYTES: u32 = 128 << 20;
/// TiKV flushes after 256 MiB by default.
const MAX_PART_BYTES: u64 = 1 << 30;
const CHUNK_BYTES: u64 = 4 << 20;
/// BR's repeat of a call starts from its first entry, so a node waits out elections itself.
const PATIENCE: Duration = Duration::from_secs(60);

pub(in crate::br) struct Restores {
    /// Calls for one Region take the same turn, because their transactions would conflict.
    turns: [Mutex<()>; TURNS],
    downloads: Semaphore,
}

impl Default for Restores {
    fn default() -> Self {
        Self { turns: Default::default(), downloads: Semaphore::new(DOWNLOAD_BYTES as usize) }
    }
}

/// Serves `Apply`. The request names its range, so any node can serve it, whatever has become of the Region.
pub(crate) async fn apply(exchange: &mut Exchange) -> std::result::Result<(), Status> {
    let (request, memory) = exchange.request().await?;
    let call = exchange.client.begin(Some(memory))?;
    call.administer()?;
    exchange.start_stream();
    let result = tokio::select! {
        biased;
        () = exchange.closed() => return Ok(()),
        result = apply_all(&call, request) => result,
    };
    match result {
        Ok(()) => exchange.send(&ApplyResponse {}).await,
        // BR repeats the call for ten minutes after this status, and gives up after the other.
        Err(error) if may_pass(&error) => Err(Status::unavailable(error.to_string())),
        Err(error) => {
            tracing::warn!(why = failure::for_log(&error), "a restore of a log backup has failed");
            Err(Status::failed_precondition(error.to_string()))
        }
    }
}

async fn apply_all(call: &Call, mut request: ApplyRequest) -> Result<()> {
    check_api(call.view())?;
    if let Some(meta) = request.meta.take() {
        request.metas = vec![meta];
        request.rewrite_rules = vec![request.rewrite_rule.take().unwrap_or_default()];
    }
    if request.metas.len() != request.rewrite_rules.len() {
        return Err(invalid("each file needs one rewrite rule"));
    }
    let region = request.context.as_ref().map_or(0, |it| it.region_id);
    let _turn = call.shared().br.restores.turns[spread(region, TURNS)].lock().await;
    let (mut batch, mut bytes, mut family) = (Vec::new(), 0, "");
    // Such a file holds what TiKV has rolled back or collected, which no newest commit refers to.
    let files = request.metas.iter().zip(&request.rewrite_rules).filter(|it| !it.0.is_delete);
    for (meta, rule) in files {
        let size = u32::try_from(meta.range_length).ok().filter(|it| *it > 0);
        let size = size.unwrap_or(u32::MAX).min(DOWNLOAD_BYTES);
        let _memory = call.shared().br.restores.downloads.acquire_many(size).await;
        let mut entries = download(call, &request, meta, rule).await?.entries()?;
        loop {
            if bytes >= BATCH_BYTES || family != meta.cf {
                commit(call, std::mem::take(&mut batch)).await?;
                (bytes, family) = (0, &meta.cf);
            }
            let more: Vec<Entry>;
            let read = move || Ok((entries.next_batch(BATCH_BYTES - bytes)?, entries));
            (more, entries) = blocking(call.shared(), read).await?;
            if more.is_empty() {
                break;
            }
            bytes += more.iter().map(Entry::bytes).sum::<usize>();
            batch.extend(more);
        }
    }
    commit(call, batch).await
}

async fn commit(call: &Call, mut entries: Vec<Entry>) -> Result<()> {
    let work = move || {
        condense(&mut entries);
        Ok(entries)
    };
    versions::apply(call, &blocking(call.shared(), work).await?, (Moment::NEVER, PATIENCE)).await
}

async fn download(
    call: &Call,
    request: &ApplyRequest,
    meta: &KvMeta,
    rule: &RewriteRule,
) -> Result<Part> {
    let (shared, backend) = (&call.client.shared, request.storage_backend.clone());
    let object = Object::open(shared, &backend.unwrap_or_default(), &meta.name).await?;
    let sleep = async |time| shared.env().spawner.sleep(time).await;
    let size = object.size(sleep).await?.ok_or_else(|| {
        object.invalid("the file is missing, and every node must see all files of a backup")
    })?;
    let (start, end) = match meta.range_length {
        0 => (0, size),
        length => (meta.range_offset, meta.range_offset.saturating_add(length)),
    };
    if end > size {
        return Err(object.invalid(&format!("the file has {size} bytes, but should have {end}")));
    } else if end - start > MAX_PART_BYTES {
        return Err(object.invalid(&format!("a part of the file exceeds {MAX_PART_BYTES} bytes")));
    }
    let mut content = Vec::with_capacity((end - start) as usize);
    for from in (start..end).step_by(CHUNK_BYTES as usize) {
        content.extend_from_slice(&object.read(from..end.min(from + CHUNK_BYTES), sleep).await?);
    }
    let (meta, rule, key) = (meta.clone(), rule.clone(), request.cipher_info.clone());
    let is_decrypted = meta.file_encryption_info.is_some() && key.as_ref().is_some_and(is_enabled);
    let hint = if is_decrypted { ", or the key is wrong" } else { "" };
    let part = blocking(shared, move || Part::open(content, meta, rule, key)).await;
    part.map_err(|error| match error.code {
        Code::BadParameter => object.invalid(&format!("{}{hint}", error.detail)),
        _ => error,
    })
}

/// Returns the key space that a `RawBatchPut` writes to. It is the transactional one if BR restores a schema.
pub(crate) fn space_of_put(call: &Call, request: &RawBatchPutRequest) -> Space {
    let is_schema = |pair: &RawPair| pair.key.starts_with(SCHEMA_PREFIX);
    let is_restore = check_api(call.view()).is_ok()
        && Family::parse(&request.cf).is_ok()
        && request.pairs.iter().all(is_schema)
        && request.pairs.iter().all(|it| Entry::parse(Family::Default, &it.key, b"").is_ok());
    if is_restore { Space::Txn } else { Space::Raw }
}

/// Serves a `RawBatchPut` of entries of TiDB's schema.
pub(crate) async fn put_schema(call: &Call, request: RawBatchPutRequest) -> Result<()> {
    call.administer()?;
    let family = Family::parse(&request.cf)?;
    let parse = |it: &RawPair| Entry::parse(family, &it.key, &it.value).transpose();
    let mut entries = request.pairs.iter().filter_map(parse).collect::<Result<_>>()?;
    condense(&mut entries);
    // The deadline holds, because the order of BR's calls decides between versions of the schema.
    let applied = versions::apply(call, &entries, (call.options.deadline, PATIENCE)).await;
    // BR repeats the call, which is safe, only after an error that looks like a Region's.
    applied.map_err(|error| {
        let code = if may_pass(&error) { Code::ServerBusy } else { error.code };
        ServiceError::new(code, error.detail)
    })
}

/// Serves `ClearFiles`, which BR calls after all files.
pub(crate) async fn check_complete(
    call: &Call,
    _: Ignored,
) -> std::result::Result<Ignored, Status> {
    check_api(call.view())?;
    let prefix = Notes(call.view()).waiting();
    let scan = ScanOptions { limit: 1, max_bytes: SMALL_READ, reverse: false, keys_only: true };
    let mut rest = Some(KeyRange::prefix(&prefix));
    while let Some(range) = rest {
        let page = call.service().txn_scan(range, scan, None, &call.options).await?;
        if let Some(row) = page.rows.first() {
            tracing::error!(
                "a restore is incomplete: its log backup lacks the values of some rows"
            );
            let key = hex::encode(&row.key[prefix.len()..]);
            return Err(Status::data_loss(format!("the log lacks the value of key {key:.200}")));
        }
        rest = page.rest;
    }
    Ok(Ignored {})
}

/// Serves the change of a Store's `settings` that BR makes before and after a restore. Returns false
/// for any other change.
pub(crate) async fn configure(call: &Call, settings: &Value) -> Result<bool> {
    let is_alone = settings.as_object().is_some_and(|it| it.len() == 1);
    match settings["gc.ratio-threshold"].as_str().filter(|_| is_alone) {
        _ if check_api(call.view()).is_err() => return Ok(false),
        // Garbage collection leaves the notes alone.
        Some("-1.0") => return Ok(true),
        // BR puts back what it has read, which is nothing, or else TiKV's default.
        Some("" | "1.1") => call.administer()?,
        _ => return Ok(false),
    }
    let (service, options, notes) = (call.service(), &call.options, Notes(call.view()).all());
    let needs_history = async || troupe_jobs::needs_history(service, &notes, options).await;
    let mut outcome = service.drop_range_unless(notes.clone(), needs_history, options).await;
    outcome.failed.pop().map_or(Ok(true), |(_, error)| Err(error))
}
