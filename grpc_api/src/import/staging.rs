//! The [scratch files](troupe_actors::client::scratch) that wait for `Ingest`.
use super::blocking;
use crate::br::Download;
use crate::call::Call;
use crate::proto::import_sstpb::SstMeta;
use crate::shared::Shared;
use crate::tikv::invalid;
use crate::view::{self, Space, View};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use troupe_actors::client::kv_service::{Location, ServiceError};
use troupe_actors::client::scratch::{ScratchDisk, ScratchFile};
use troupe_config::Config;
use troupe_types::request::RegionTarget;
use troupe_types::{Code, RegionEpoch};

/// Each takes a file descriptor.
pub(super) const MAX_FILES: usize = 4096;
const BUFFER_BYTES: usize = 128 << 10;
const UUID_BYTES: usize = 16;
/// A file waits for this many times `limits.deadline-max`. By default, that outlasts all of TiDB's retries.
const LIFETIME_IN_DEADLINES: u32 = 30;

type Result<T> = std::result::Result<T, ServiceError>;
/// A UUID and a column family.
type Name = (Bytes, String);

fn name_of(meta: &SstMeta) -> Name {
    (meta.uuid.clone(), meta.cf_name.clone())
}

/// The format of a staged file.
#[derive(Clone)]
pub(crate) enum Content {
    /// The batches of `Write` or `RawWrite`, with keys as this view shows them.
    Batches(View),
    /// One of TiKV's SST files.
    Table(Box<Download>),
}

/// A complete file.
#[derive(Clone)]
pub(super) struct Staged {
    pub(super) file: Arc<StagedFile>,
    pub(super) content: Content,
    pub(super) space: Space,
}

pub(super) struct Staging {
    disk: Arc<ScratchDisk>,
    places: Arc<Semaphore>,
    pub(super) lifetime: Duration,
    /// Dropping the sender ends the file's timer.
    files: Mutex<BTreeMap<Name, (Staged, oneshot::Sender<()>)>>,
}

impl Staging {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            disk: ScratchDisk::new(config, 0),
            places: Semaphore::new(MAX_FILES).into(),
            lifetime: config.limits.deadline_max.saturating_mul(LIFETIME_IN_DEADLINES),
            files: Mutex::default(),
        }
    }

    pub(super) fn get(&self, meta: &SstMeta) -> Option<Staged> {
        self.files.lock().get(&name_of(meta)).map(|(staged, _)| staged.clone())
    }

    pub(super) fn remove(&self, meta: &SstMeta) {
        self.files.lock().remove(&name_of(meta));
    }
}

/// A file that counts towards the limits until it is dropped.
pub(crate) struct StagedFile {
    file: ScratchFile,
    _place: Arc<OwnedSemaphorePermit>,
}

impl StagedFile {
    pub(crate) const fn file(&self) -> &ScratchFile {
        &self.file
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.file.bytes()
    }
}

/// A file that is being staged. Drop it after any error.
pub(crate) struct Upload {
    shared: Arc<Shared>,
    name: Name,
    space: Space,
    is_wanted: bool,
    place: Arc<OwnedSemaphorePermit>,
    /// Created with the first flush.
    file: Option<Arc<StagedFile>>,
    buffer: Vec<u8>,
}

impl Upload {
    /// Admits an upload. The deadline of `call` does not apply to its later steps.
    pub(crate) async fn begin(call: &Call, meta: &SstMeta, space: Space) -> Result<Self> {
        call.client.check_admin()?;
        if meta.uuid.len() != UUID_BYTES || !["", "default", "write"].contains(&&*meta.cf_name) {
            return Err(invalid(format!(
                "a file needs a UUID of {UUID_BYTES} bytes, and the column family `default` or `write`"
            )));
        }
        if space == Space::Txn && !call.service().can_ingest() {
            let detail = "files can be imported once all nodes have been upgraded";
            return Err(ServiceError::new(Code::NotSupported, detail));
        }
        let place =
            call.shared().import.staging.places.clone().try_acquire_owned().map_err(|_| {
                ServiceError::new(
                    Code::ServerBusy,
                    format!("{MAX_FILES} files are staged on this node"),
                )
            })?;
        let epoch = meta.region_epoch.unwrap_or_default();
        let target = RegionTarget {
            region: view::region_id(meta.region_id),
            epoch: RegionEpoch { conf_ver: epoch.conf_ver, version: epoch.version },
        };
        let location = call.service().locate(target, &call.options).await?;
        Ok(Self {
            shared: call.client.shared.clone(),
            name: name_of(meta),
            space,
            is_wanted: matches!(location, Location::Here(_)),
            place: place.into(),
            file: None,
            buffer: Vec::new(),
        })
    }

    /// Returns whether this node leads the Region. Otherwise no `Ingest` would come for the file.
    pub(crate) fn is_wanted(&self) -> bool {
        self.is_wanted
    }

    /// Removes the staged tables that this upload takes the place of.
    pub(crate) fn replace(&self, is_replaced: impl Fn(&Download) -> bool) {
        self.shared.import.staging.files.lock().retain(|_, (staged, _)| match &staged.content {
            Content::Table(download) => !is_replaced(download),
            Content::Batches(_) => true,
        });
    }

    /// Makes a new upload append to `file`, which must have no other writer. Returns where it starts.
    pub(crate) fn continue_in(&mut self, file: Arc<StagedFile>) -> u64 {
        self.file.insert(file).bytes()
    }

    pub(crate) async fn append(&mut self, data: &[u8]) -> Result<()> {
        self.buffer.extend_from_slice(data);
        if self.buffer.len() >= BUFFER_BYTES {
            self.flush().await?;
        }
        Ok(())
    }

    /// Returns the file, with all that has been appended.
    pub(crate) async fn flush(&mut self) -> Result<Arc<StagedFile>> {
        let (file, mut data) = (self.file.clone(), std::mem::take(&mut self.buffer));
        let (disk, place) = (self.shared.import.staging.disk.clone(), self.place.clone());
        let write = move || {
            let file = match file {
                Some(file) => file,
                None => Arc::new(StagedFile { file: disk.create()?, _place: place }),
            };
            file.file.append(&mut data).map(|()| file)
        };
        let file = blocking(&self.shared, write).await?;
        Ok(self.file.insert(file).clone())
    }

    /// Keeps a wanted file for `Ingest`, in place of any with the same name.
    pub(crate) async fn keep(mut self, content: Content) -> Result<()> {
        if !self.is_wanted {
            return Ok(());
        }
        let staged = Staged { file: self.flush().await?, content, space: self.space };
        let (staging, (timer, removed)) = (&self.shared.import.staging, oneshot::channel());
        staging.files.lock().insert(self.name.clone(), (staged, timer));
        let (lifetime, staging) = (staging.lifetime, Arc::downgrade(staging));
        let (env, name) = (self.shared.env().clone(), self.name);
        self.shared.env().spawner.spawn_local(Box::pin(async move {
            if env.timeout(lifetime, removed).await.is_none()
                && let Some(staging) = staging.upgrade()
            {
                staging.files.lock().remove(&name);
            }
        }));
        Ok(())
    }
}
