//! `Download` and `BatchDownload` of `ImportSST`, which stage a backup's files for ingestion.
//!
//! BR asks every replica to download, because TiKV ingests on each. Here the rows travel through Raft, so
//! only the leader does. If another node leads by the time of ingestion, that fails and BR starts over.
use super::join::{Input, Join, Merge};
use super::raw::Format;
use super::record::{Family, entry_key};
use super::rewrite::{Rewrite, Version};
use super::storage::Object;
use super::table::{ReadAt, TableReader, damaged};
use super::{Result, api_version, cipher, failure, invalid, raw_port, transfer_time};
use crate::call::Call;
use crate::import::{Content, Rows, StagedFile, Upload, blocking};
use crate::proto::backup::CipherInfo;
use crate::proto::import_sstpb::{
    self, DownloadRequest, DownloadRequestType, DownloadResponse, SpeedLimit, SstMeta,
};
use crate::proto::kvrpcpb::{ApiVersion, Ignored};
use crate::shared::Shared;
use crate::view::{Space, View};
use bytes::Bytes;
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use tokio::sync::Semaphore;
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::ingest::IngestRow;
use troupe_types::{Code, KeyRange, Moment};

const CHUNK_BYTES: u64 = 4 << 20;
/// The number of downloads that a node runs at once.
const TURNS: usize = 4;
/// Downloads share a staged file until it has this size. BR stages up to 1,536 small files for a Region
/// before it ingests any, and does so for many Regions at once.
const SHARED_BYTES: u64 = 8 << 20;
/// Stands for the end of all keys in BR's ranges, although raw keys may lie beyond it.
const NO_END: [u8; 10] = [0xff; 10];

pub(super) struct Downloads {
    turns: Semaphore,
    /// The staged files that have room, and that no download is writing to.
    unfilled: Mutex<Vec<Weak<StagedFile>>>,
    bytes_per_second: AtomicU64,
    /// When the chunks that have been admitted are paid for.
    busy_until: Mutex<Moment>,
}

impl Default for Downloads {
    fn default() -> Self {
        Self {
            turns: Semaphore::new(TURNS),
            unfilled: Mutex::default(),
            bytes_per_second: 0.into(),
            busy_until: Mutex::default(),
        }
    }
}

/// How to read a staged file, which holds tables one after the other.
#[derive(Clone)]
pub(crate) struct Download {
    /// The name in the request. An uploaded table has none.
    source: Option<String>,
    view: View,
    rewrite: Rewrite,
    parts: Vec<Part>,
    /// Set for raw rows, once their ingestion has begun.
    raw: Option<Format>,
}

#[derive(Clone)]
struct Part {
    /// May reach beyond the staged file.
    bytes: Range<u64>,
    family: Family,
    first_key: Bytes,
}

impl Download {
    /// Describes a table that a client has sent itself.
    pub(crate) fn uploaded(meta: &SstMeta, view: View) -> Result<Self> {
        let no_uploads = || invalid("SST files of raw keys cannot be uploaded; use `RawWrite`");
        view.keys(Space::Txn).ok_or_else(no_uploads)?;
        let part = Part {
            bytes: 0..u64::MAX,
            family: Family::parse(&meta.cf_name)?,
            first_key: Bytes::new(),
        };
        Ok(Self { source: None, view, rewrite: Rewrite::default(), parts: vec![part], raw: None })
    }

    /// Notes the form of raw values, which BR names only when it ingests them.
    pub(crate) fn set_raw_format(&mut self, meta: &SstMeta) -> Result<()> {
        Format::to_read(self.view, meta.api_version).map(|it| self.raw = Some(it))
    }
}

/// Returns the rows of `files` in key order. Reading them blocks on the disk.
pub(crate) fn rows(files: Vec<(Arc<StagedFile>, Download)>) -> Result<Rows> {
    let Some((view, raw)) = files.first().map(|(_, it)| (it.view, it.raw)) else {
        return Ok(Box::new(std::iter::empty()));
    };
    let inputs = files.into_iter().flat_map(|(file, Download { rewrite, parts, .. })| {
        parts.into_iter().map(move |Part { bytes, family, first_key }| Input {
            read: reader(file.clone(), bytes.start),
            size: bytes.end.min(file.bytes()) - bytes.start,
            family,
            rewrite: rewrite.clone(),
            first_key,
        })
    });
    if let Some(format) = raw {
        let (mut merge, mut last) = (Merge::new(inputs.collect()), None);
        let mut next = move || {
            while let Some(((key, _), value)) = merge.pop()? {
                // A key's newest version comes first.
                if last.replace(key.clone()).is_none_or(|it| it != key) {
                    return format.row(view.stored(key), value).map(Some);
                }
            }
            Ok(None)
        };
        return Ok(Box::new(std::iter::from_fn(move || next().transpose())));
    }
    let mut join = Join::new(inputs.collect())?;
    let rows = std::iter::from_fn(move || join.next_row().transpose());
    Ok(Box::new(rows.map(move |row| {
        row.map(|(key, value)| IngestRow { value, ..IngestRow::delete(view.stored(key)) })
    })))
}

fn reader(file: Arc<StagedFile>, start: u64) -> ReadAt {
    Box::new(move |offset, size| {
        let mut bytes = vec![0; size];
        match file.file().read_exact_at(&mut bytes, start + offset) {
            Ok(()) => Ok(bytes),
            Err(error) => Err(ServiceError::new(
                Code::Corruption,
                format!("cannot read a staged file: {error}"),
            )),
        }
    })
}

pub(crate) async fn set_speed_limit(
    call: &Call,
    limit: SpeedLimit,
) -> std::result::Result<Ignored, Status> {
    call.administer()?;
    let downloads = &call.shared().br.downloads;
    downloads.bytes_per_second.store(limit.speed_limit, Ordering::Relaxed);
    *downloads.busy_until.lock() = Moment::default();
    Ok(Ignored {})
}

pub(crate) async fn download(
    call: &Call,
    request: DownloadRequest,
) -> std::result::Result<DownloadResponse, Status> {
    call.administer()?;
    Ok(match stage(call, &request).await {
        Ok(range) => DownloadResponse { is_empty: range.is_none(), range, error: None },
        Err(error) => {
            // A node that is merely busy says so thousands of times in a healthy restore.
            if error.code != Code::ServerBusy {
                tracing::warn!(why = failure::for_log(&error), "a download for BR has failed");
            }
            DownloadResponse { error: Some(failure::download_error(&error)?), ..Default::default() }
        }
    })
}

/// Returns the first and the last wanted key, or `None` if there is nothing to ingest.
async fn stage(call: &Call, request: &DownloadRequest) -> Result<Option<import_sstpb::Range>> {
    let (shared, view) = (&call.client.shared, call.view());
    let meta = request.sst.clone().unwrap_or_default();
    // `br restore txn` calls its files raw too, but names no API version. TiKV-BR does.
    let is_plain = view.main_space() == Space::Raw;
    let is_raw = request.is_raw_kv && (is_plain || meta.api_version() == ApiVersion::V2);
    let space = if is_raw { Space::Raw } else { Space::Txn };
    if view.keys(space).is_none() {
        return Err(if is_raw { invalid("this port has no raw keys") } else { raw_port() });
    }
    let meta = SstMeta { api_version: api_version(view), ..meta };
    let bounds = meta.range.clone().unwrap_or_default();
    let end = if is_plain && bounds.end == NO_END[..] { Bytes::new() } else { bounds.end.clone() };
    let rewrite = Rewrite {
        rule: request.rewrite_rule.clone().unwrap_or_default(),
        range: KeyRange::new(bounds.start.clone(), end),
        is_encoded: request.request_type() == DownloadRequestType::Legacy,
        is_plain,
    };
    let mut upload = Upload::begin(call, &meta, space).await?;
    // After any failure, BR downloads all of a Region's files again under new UUIDs, up to 128 times.
    let source = Some(request.name.clone());
    upload.replace(|it| {
        it.source == source && it.rewrite == rewrite && it.view.keyspace == view.keyspace
    });
    if !upload.is_wanted() {
        // BR would skip the file if all replicas called it empty, as they might during an election.
        return Ok(Some(bounds));
    }
    let _turn = shared.br.downloads.turns.acquire().await;
    let backend = request.storage_backend.clone().unwrap_or_default();
    let encryption = request.cipher_info.clone().unwrap_or_default();
    let unfilled = shared.br.downloads.unfilled.lock().pop().and_then(|it| it.upgrade());
    let mut start = unfilled.map_or(0, |file| upload.continue_in(file));
    let (mut parts, mut ends) = (Vec::new(), Vec::new());
    let sources = match is_raw {
        true => vec![(request.name.clone(), meta.clone())],
        false => sources(shared, request, &meta).await?,
    };
    for (name, source) in sources {
        let (object, family) =
            (Object::open(shared, &backend, &name).await?, Family::parse(&source.cf_name)?);
        copy(shared, &object, &source, &encryption, &mut upload).await?;
        let (file, rewrite) = (upload.flush().await?, rewrite.clone());
        let end = file.bytes();
        let checked = blocking(shared, move || {
            check(TableReader::open(reader(file, start), end - start)?, &rewrite)
        });
        // Any other error is this node's, and the next download may succeed.
        let blame = |error: ServiceError| match error.code {
            Code::BadParameter => object.invalid(&error.detail),
            _ => error,
        };
        if let Some([first, last]) = checked.await.map_err(blame)? {
            parts.push(Part { bytes: start..end, family, first_key: first.0.clone() });
            ends.extend([first, last]);
        }
        start = end;
    }
    let file = upload.flush().await?;
    // It is kept even without rows, because the other replicas make BR ingest it.
    upload
        .keep(Content::Table(Download { source, view, rewrite, parts, raw: None }.into()))
        .await?;
    if file.bytes() < SHARED_BYTES {
        shared.br.downloads.unfilled.lock().push(Arc::downgrade(&file));
    }
    let show = |(key, ts): &Version| match is_plain {
        true => key.clone(),
        false => Bytes::from(entry_key(key, ts.0)).slice(1..),
    };
    let ends = ends.iter().min().zip(ends.iter().max());
    Ok(ends.map(|(first, last)| import_sstpb::Range { start: show(first), end: show(last) }))
}

/// Returns the names and descriptions of the files to download.
async fn sources(
    shared: &Arc<Shared>,
    request: &DownloadRequest,
    meta: &SstMeta,
) -> Result<Vec<(String, SstMeta)>> {
    let named = (request.name.clone(), meta.clone());
    if !request.is_raw_kv {
        return Ok(if request.ssts.is_empty() {
            vec![named]
        } else {
            Vec::from_iter(request.ssts.clone())
        });
    }
    // `br restore txn` calls its files raw, and ingests them one by one. Troupe ingests only whole
    // rows, so a `write` file brings along the `default` file of the same name.
    let family = Family::parse(&meta.cf_name)?;
    let other = if family == Family::Write { Family::Default } else { Family::Write };
    let name = format!("{}{}", request.name.trim_end_matches(&family.suffix()), other.suffix());
    let sibling =
        Object::open(shared, &request.storage_backend.clone().unwrap_or_default(), &name).await?;
    match (family, sibling.size(async |time| shared.env().spawner.sleep(time).await).await?) {
        (Family::Default, None) => {
            Err(invalid("raw keys are restored at the port `v1-raw`, or at `v2` with TiKV-BR"))
        }
        (Family::Default, Some(_)) => Ok(Vec::new()),
        (Family::Write, None) => Ok(vec![named]),
        // The request lacks the other file's IV.
        (Family::Write, Some(_))
            if request.cipher_info.as_ref().is_some_and(cipher::is_enabled) =>
        {
            Err(invalid("`br restore txn` is not supported with encryption"))
        }
        (Family::Write, Some(_)) => {
            Ok(vec![named, (name, SstMeta { cf_name: other.name().into(), ..Default::default() })])
        }
    }
}

/// Decrypts `object`, and appends it to `upload`.
async fn copy(
    shared: &Shared,
    object: &Object,
    meta: &SstMeta,
    encryption: &CipherInfo,
    upload: &mut Upload,
) -> Result<()> {
    let mut decrypt = cipher::new(encryption, &meta.cipher_iv)?;
    let sleep = async |time| shared.env().spawner.sleep(time).await;
    let size = object.size(sleep).await?.ok_or_else(|| {
        object.invalid("the file is missing, and every node must see all files of a backup")
    })?;
    if meta.length != 0 && meta.length != size {
        return Err(object
            .invalid(&damaged(&format!("it has {size} bytes instead of {}", meta.length)).detail));
    }
    for start in (0..size).step_by(CHUNK_BYTES as usize) {
        let end = size.min(start + CHUNK_BYTES);
        pace(shared, end - start).await;
        let mut chunk = Vec::from(object.read(start..end, sleep).await?);
        let work = move || {
            decrypt(&mut chunk);
            Ok((decrypt, chunk))
        };
        (decrypt, chunk) = blocking(shared, work).await?;
        upload.append(&chunk).await?;
    }
    Ok(())
}

async fn pace(shared: &Shared, bytes: u64) {
    let (downloads, now) = (&shared.br.downloads, shared.env().now());
    let time = transfer_time(bytes, downloads.bytes_per_second.load(Ordering::Relaxed));
    if time.is_zero() {
        return;
    }
    let until = {
        let mut until = downloads.busy_until.lock();
        *until = now.max(*until).after(time);
        *until
    };
    shared.env().spawner.sleep(until.since(now)).await;
}

/// Reads all of `table`, and returns its first and last wanted entries.
fn check(mut table: TableReader, rewrite: &Rewrite) -> Result<Option<[Version; 2]>> {
    let Some((first, _)) = rewrite.next_in(&mut table)? else { return Ok(None) };
    let mut last = first.clone();
    while let Some((version, _)) = rewrite.next_in(&mut table)? {
        last = version;
    }
    Ok(Some([first, last]))
}
