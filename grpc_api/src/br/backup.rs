//! The service `backup.Backup`.
//!
//! BR sends the same ranges to every Store. A node backs up the parts that it leads, and reports each
//! range whose files are durable. BR repeats the request for what nobody has reported, so splits and
//! elections need no care here. Unlike TiKV, the node resolves locks itself.
use super::files::Files;
use super::location::check_upload_options;
use super::raw::Format;
use super::storage::Object;
use super::table::Compression;
use super::{Result, api_version, cipher, failure, invalid, raw_port, transfer_time};
use crate::call::Call;
use crate::exchange::Exchange;
use crate::import::blocking;
use crate::pd;
use crate::proto::backup::storage_backend::Backend;
use crate::proto::backup::{BackupRequest, BackupResponse, CompressionType, File, StorageBackend};
use crate::view::Space;
use bytes::Bytes;
use futures::future::{Either, select};
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Semaphore;
use tonic::Status;
use troupe_actors::client::kv_service::{CallOptions, ChangePage, ScanOptions, ServiceError};
use troupe_actors::transport::tls::secrets;
use troupe_types::changes::{Change, ChangeId};
use troupe_types::raw_value::RawValue;
use troupe_types::{Code, Key, KeyRange, Region, StoreId, Timestamp};

const PAGE_BYTES: u64 = 1 << 20;
/// The length of a file's name if its ids have ten digits. It counts towards the limit on a location.
const MAX_NAME_BYTES: usize = 123;
/// The number of ranges whose files a node holds in memory.
const TURNS: usize = 2;

pub(super) struct Backups {
    turns: Semaphore,
    running: Mutex<Vec<Weak<BackupRequest>>>,
    /// The time in the newest file's name. No name is used twice, because BR may have recorded its checksum.
    named_at: Mutex<u64>,
}

impl Default for Backups {
    fn default() -> Self {
        Self { turns: Semaphore::new(TURNS), running: Mutex::default(), named_at: Mutex::default() }
    }
}

impl Backups {
    /// Returns `None` if the request is already running. A node gets it once for each of its Stores.
    fn start(&self, request: BackupRequest) -> Option<Arc<BackupRequest>> {
        let (mut running, request) = (self.running.lock(), Arc::new(request));
        running.retain(|it| it.strong_count() > 0);
        if running.iter().filter_map(Weak::upgrade).any(|it| it == request) {
            return None;
        }
        running.push(Arc::downgrade(&request));
        Some(request)
    }
}

pub(crate) async fn backup(exchange: &mut Exchange) -> std::result::Result<(), Status> {
    exchange.client.check_admin()?;
    exchange.allow_user_data();
    let (request, memory) = exchange.request::<BackupRequest>().await?;
    let call = exchange.client.begin(Some(memory))?;
    call.administer()?;
    exchange.close_input();
    exchange.start_stream();
    let Some(request) = call.shared().br.backups.start(request) else { return Ok(()) };
    let (closed, backend) =
        (exchange.closed(), request.storage_backend.clone().unwrap_or_default());
    let mut backup = Backup { call, request, backend, raw: None, stores: Vec::new(), region: None };
    let error = match select(pin!(closed), pin!(backup.run(exchange))).await {
        Either::Right((Err(error), _)) => error,
        _ => return Ok(()),
    };
    if !failure::backup_goes_on(&error) {
        tracing::warn!(why = failure::for_log(&error), "a backup by BR has failed");
    }
    for response in failure::backup_responses(&error) {
        exchange.send(&response).await?;
    }
    Ok(())
}

struct Backup {
    call: Call,
    request: Arc<BackupRequest>,
    backend: StorageBackend,
    /// Set in a backup of raw keys.
    raw: Option<Format>,
    /// This node's.
    stores: Vec<StoreId>,
    /// The last answer of [`Self::locate`]. Thousands of small tables may share a Region.
    region: Option<(Region, Option<StoreId>)>,
}

impl Backup {
    async fn run(&mut self, exchange: &mut Exchange) -> Result<()> {
        let (request, view) = (self.request.clone(), self.call.view());
        if request.is_raw_kv {
            self.raw = Some(Format::to_write(view, request.dst_api_version)?);
        }
        let space = view.keys(if request.is_raw_kv { Space::Raw } else { Space::Txn });
        let space = space.ok_or_else(raw_port)?;
        self.check().await?;
        let (cluster, node) = (pd::cluster(&self.call).await?, self.call.shared().parts.node);
        self.stores =
            cluster.stores.iter().filter(|it| it.info.node == node).map(|it| it.info.id).collect();
        let whole = request.sub_ranges.is_empty().then_some((&request.start_key, &request.end_key));
        for (start, end) in
            request.sub_ranges.iter().map(|it| (&it.start_key, &it.end_key)).chain(whole)
        {
            self.back_up(KeyRange::new(start.clone(), end.clone()), &space, exchange).await?;
        }
        Ok(())
    }

    async fn check(&self) -> Result<()> {
        let (call, request) = (&self.call, &self.request);
        call.check_cluster(request.cluster_id).map_err(invalid)?;
        if request.mode != 0 {
            return Err(invalid("backups that copy a Store's files are not supported"));
        }
        let now = call.service().timestamp(&call.options).await?.get();
        if request.is_raw_kv {
            if !["", "default"].contains(&&*request.cf) {
                return Err(invalid("raw keys have only the column family `default`"));
            }
        } else if !(request.start_version.max(1)..=now).contains(&request.end_version) {
            return Err(invalid("a backup's timestamp must lie between the last backup's and now"));
        }
        check_upload_options(&self.backend)?;
        // A location that is not allowed should fail even while the tables are empty.
        let longest = format!("{:0>MAX_NAME_BYTES$}", ".sst");
        let opened = Object::open(&call.client.shared, &self.backend, &longest).await;
        // TiDB 8.5 then at least blames the storage.
        opened.map(drop).map_err(|error| match error.code {
            Code::BadParameter => ServiceError { code: Code::Forbidden, ..error },
            _ => error,
        })
    }

    /// Backs up this node's parts of a range of the client's keys.
    async fn back_up(
        &mut self,
        asked: KeyRange,
        space: &KeyRange,
        exchange: &mut Exchange,
    ) -> Result<()> {
        let (view, raw) = (self.call.view(), self.raw);
        let mut report = async |start_key: Bytes, end_key: Bytes, mut files: Vec<File>| {
            for file in &mut files {
                let (start, end) = (start_key.clone(), end_key.clone());
                (file.start_key, file.end_key) = match raw {
                    Some(format) => (format.key(start), format.end(end)),
                    None => (start, end),
                };
            }
            let response = BackupResponse {
                error: None,
                start_key,
                end_key,
                files,
                api_version: raw.map_or(api_version(view), Format::api_version),
            };
            exchange.send(&response).await.map_err(|status| invalid(status.message()))
        };
        let end = if asked.end.is_empty() { Key::new() } else { view.stored(asked.end.clone()) };
        let Some(mut rest) = KeyRange::new(view.stored(asked.start.clone()), end).intersect(space)
        else {
            return report(asked.start, asked.end, Vec::new()).await;
        };
        // The reports must add up to `asked`, even where that is wider than `space`.
        let mut start = asked.start;
        while !rest.is_empty() {
            self.renew()?;
            let (region, store) = self.locate(&rest.start).await?;
            let mut part =
                rest.intersect(&region.range).ok_or_else(|| ServiceError::unexpected(&region))?;
            let files = match store {
                Some(store) => {
                    Some(self.write_first(&mut part, &self.name(store, &region, &start)).await?)
                }
                None => None,
            };
            rest.start = part.end;
            let end =
                if rest.is_empty() { asked.end.clone() } else { view.shown(rest.start.clone()) };
            if let Some(files) = files {
                let bytes = files.iter().map(|it| it.size).sum();
                self.sleep(transfer_time(bytes, self.request.rate_limit)).await;
                report(start, end.clone(), files).await?;
            }
            start = end;
        }
        Ok(())
    }

    /// Starts a step. A backup takes hours, so each has its own deadline and check of permissions.
    fn renew(&mut self) -> Result<()> {
        let shared = self.call.shared();
        self.call.options = CallOptions {
            deadline: shared.env().now().after(shared.parts.config.limits.deadline_max),
            memory: self.call.options.memory.sibling(),
            ..self.call.options.clone()
        };
        self.call.client.check_admin()
    }

    async fn sleep(&self, time: Duration) {
        if !time.is_zero() {
            self.call.shared().env().spawner.sleep(time).await;
        }
    }

    /// Returns the Region that holds `key`, and the Store of this node that has to back it up, if any.
    async fn locate(&mut self, key: &Key) -> Result<(Region, Option<StoreId>)> {
        if let Some(known) = self.region.as_ref().filter(|(it, _)| it.range.contains(key)) {
            return Ok(known.clone());
        }
        let region = pd::route_of(&self.call, key).await?.region;
        let mut store = region.peers.iter().map(|it| it.store).find(|it| self.stores.contains(it));
        // With `replica_read`, BR asks only the Stores that have some label, which may lead nothing.
        if store.is_some() && !self.request.replica_read {
            // PD would go on naming the dead leader of a sleeping Region.
            let leader = self.call.service().find_leader(&region, &self.call.options).await?;
            store = Some(leader.store).filter(|it| self.stores.contains(it));
        }
        Ok(self.region.insert((region, store)).clone())
    }

    /// Returns TiKV's name for the files that start at `key`, without their suffix.
    fn name(&self, store: StoreId, region: &Region, key: &[u8]) -> String {
        let has_folders = matches!(self.backend.backend, Some(Backend::Local(_) | Backend::S3(_)));
        let separator = if has_folders { '/' } else { '_' };
        let mut time = self.call.shared().br.backups.named_at.lock();
        *time = self.call.shared().env().clock.unix().get().max(*time + 1);
        let (id, version, hash) =
            (region.id.get(), region.epoch.version, hex::encode(digest(&SHA256, key)));
        format!("{}{separator}{id}_{version}_{hash}_{time}", store.get())
    }

    /// Writes the first files of `range`, and shortens it to the keys that they cover.
    async fn write_first(&mut self, range: &mut KeyRange, name: &str) -> Result<Vec<File>> {
        let (shared, view, raw) = (self.call.client.shared.clone(), self.call.view(), self.raw);
        let _turn = shared.br.backups.turns.acquire().await;
        let mut files = Files::new(match self.request.compression_type() {
            CompressionType::Unknown | CompressionType::Lz4 => Compression::Lz4,
            CompressionType::Snappy => Compression::Snappy,
            CompressionType::Zstd => Compression::Zstd { level: self.request.compression_level },
        });
        let mut unread = Some(range.clone());
        while let Some(next) = unread.take_if(|_| !files.is_full()) {
            self.renew()?;
            let ChangePage { changes, rest } = self.read(&next).await?;
            let add = move || {
                for change in changes {
                    if let Some((format, row)) = raw.zip(change.new.as_ref()) {
                        let key = format.key(view.shown(change.id.key));
                        files.add_raw(&key, &row.value, format.entry(&key, row)?);
                        continue;
                    }
                    if change.new.as_ref().is_some_and(|it| it.expires_at.is_some()) {
                        return Err(invalid(
                            "BR's files cannot hold a time to live; use `troupe backup`",
                        ));
                    }
                    let value = change.new.as_ref().map(|it| &it.value[..]);
                    files.add(&view.shown(change.id.key), change.id.ts.get(), value);
                }
                Ok(files)
            };
            (files, unread) = (blocking(&shared, add).await?, rest);
        }
        if let Some(unread) = unread {
            range.end = unread.start;
        }
        let (request, mut written) = (self.request.clone(), Vec::new());
        for (mut file, content) in blocking(&shared, move || seal(files, &request)).await? {
            file.name.insert_str(0, name);
            self.upload(&file.name, content.into()).await?;
            written.push(file);
        }
        Ok(written)
    }

    async fn read(&self, range: &KeyRange) -> Result<ChangePage> {
        let (service, options) = (self.call.service(), &self.call.options);
        if self.raw.is_some() {
            // As in TiKV, a backup of raw keys is no snapshot.
            let scan = ScanOptions {
                limit: u32::MAX,
                max_bytes: PAGE_BYTES,
                reverse: false,
                keys_only: false,
            };
            let page = service.raw_scan(range.clone(), scan, options).await?;
            let changes = page.rows.into_iter().map(|row| Change {
                id: ChangeId { ts: Timestamp::ZERO, key: row.key },
                new: Some(RawValue { value: row.value, expires_at: row.expires_at }),
                old: None,
            });
            return Ok(ChangePage { changes: changes.collect(), rest: page.rest });
        }
        match (Timestamp(self.request.start_version), Timestamp(self.request.end_version)) {
            (Timestamp::ZERO, ts) => service.rows_at(range, ts, PAGE_BYTES, options).await,
            // A restore repeats the statements that have dropped tables.
            times => service.diff_ignoring_drops(range, times, options).await,
        }
    }

    async fn upload(&self, name: &str, content: Bytes) -> Result<()> {
        let object = Object::open(&self.call.client.shared, &self.backend, name).await?;
        object.write(content, async |time| self.sleep(time).await).await
    }
}

/// Finishes and encrypts `files`.
fn seal(files: Files, request: &BackupRequest) -> Result<Vec<(File, Vec<u8>)>> {
    let mut files = files.finish();
    for (file, content) in &mut files {
        file.cipher_iv = Bytes::copy_from_slice(&secrets::random::<{ cipher::IV_BYTES }>());
        cipher::new(&request.cipher_info.clone().unwrap_or_default(), &file.cipher_iv)?(content);
        file.sha256 = Bytes::copy_from_slice(digest(&SHA256, content).as_ref());
        file.size = content.len() as u64;
        (file.start_version, file.end_version) = (request.start_version, request.end_version);
    }
    Ok(files)
}
