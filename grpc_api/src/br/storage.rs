//! Reads and writes the files of a backup.
use super::Result;
use super::clients::Client;
use super::location::Location;
use crate::import::blocking;
use crate::proto::backup::StorageBackend;
use crate::proto::backup::storage_backend::Backend;
use crate::shared::Shared;
use bytes::Bytes;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{Error, ObjectStoreExt};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::runtime::{Builder, Handle};
use troupe_actors::client::kv_service::ServiceError;
use troupe_actors::runtime::real_env::keep_blocking_thread;
use troupe_jobs::{RealOutside, is_refusal, unavailable};
use troupe_types::Code;

/// Returns the runtime for buckets, whose thread starts on demand. Signing and sending megabytes would
/// hold up the other requests on a gateway's thread.
fn transfers() -> std::io::Result<Handle> {
    static STARTED: Mutex<Option<Handle>> = Mutex::new(None);
    let mut started = STARTED.lock();
    if let Some(handle) = &*started {
        return Ok(handle.clone());
    }
    let (sender, built) = std::sync::mpsc::channel();
    // Built on its own thread, because a runtime must not be dropped within another.
    std::thread::Builder::new().name("transfers".to_owned()).spawn(move || {
        match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                let _ = sender.send(Ok(runtime.handle().clone()));
                runtime.block_on(keep_blocking_thread());
            }
            Err(error) => drop(sender.send(Err(error))),
        }
    })?;
    Ok(started.insert(built.recv().map_err(std::io::Error::other)??).clone())
}

/// The seconds before an upload is tried again. One that fails after that ends the whole backup.
const UPLOAD_PAUSES: [u64; 12] = [1, 4, 15, 20, 20, 30, 30, 30, 30, 40, 40, 40];
/// How many of them a storage gets that has never accepted a file.
const PAUSES_AT_FIRST: usize = 3;

/// A file in a backup's location, which need not exist.
#[derive(Clone)]
pub(super) struct Object {
    pub(super) client: Client,
    pub(super) path: Path,
    /// For errors, which MySQL's clients cut off after 512 bytes. So they name a file only if it is at fault.
    pub(super) location: String,
    pub(super) runtime: Handle,
}

impl Object {
    /// `name` may start with folders.
    pub(super) async fn open(
        shared: &Arc<Shared>,
        backend: &StorageBackend,
        name: &str,
    ) -> Result<Self> {
        let runtime = match backend.backend {
            // Each file has a store of its own, which is dropped with it.
            Some(Backend::Noop(_)) => {
                let (client, location) = (Client::new(Box::new(InMemory::new())), "noop://".into());
                return Ok(Self {
                    client,
                    path: name.into(),
                    location,
                    runtime: Handle::current(),
                });
            }
            Some(Backend::Local(_)) | None => Handle::current(),
            _ => transfers().map_err(|it| unavailable("a bucket", &it))?,
        };
        let (own, backend, name) = (shared.clone(), backend.clone(), name.to_owned());
        let now = shared.env().now();
        let open = move || {
            let directory = own.parts.config.jobs_directory();
            let location = Location::of(&backend, &directory, &|it| std::env::var(it).ok())?;
            let path = location.path_of(&name)?;
            let client = match &location.bucket {
                Some(bucket) => own.br.clients.get(bucket, now, || bucket.open())?,
                None => Client::new(RealOutside { directory }.local_store(&path)?),
            };
            Ok(Self { client, path, location: location.to_string(), runtime })
        };
        blocking(shared, open).await
    }

    async fn run<T: Send + 'static>(
        &self,
        request: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> Result<T> {
        let result = self.runtime.spawn(request).await;
        let result = result.map_err(|error| unavailable(&self.location, &error))?;
        result.map_err(|error| unavailable(&self.location, &error))
    }

    /// Writes the file durably. It waits out an outage itself, because BR would retry for ever or not at all.
    pub(super) async fn write(&self, content: Bytes, sleep: impl AsyncFn(Duration)) -> Result<()> {
        let mut pauses = UPLOAD_PAUSES.into_iter().enumerate();
        loop {
            let (store, path) = (self.client.store.clone(), self.path.clone());
            let payload = content.clone().into();
            let Err(error) = self.run(async move { store.put(&path, payload).await }).await else {
                self.client.has_worked.store(true, Relaxed);
                return Ok(());
            };
            let is_final = is_refusal(&error) || error.code == Code::TooLarge;
            let allowed = match (self.client.has_worked.load(Relaxed), is_final) {
                (false, true) => 0,
                // A server that is restarting may not know its users or buckets yet.
                (false, false) | (true, true) => PAUSES_AT_FIRST,
                (true, false) => UPLOAD_PAUSES.len(),
            };
            match pauses.next() {
                Some((used, seconds)) if used < allowed => {
                    sleep(Duration::from_secs(seconds)).await
                }
                _ => return Err(error),
            }
        }
    }

    /// Returns `None` if the file does not exist.
    pub(super) async fn size(&self, sleep: impl AsyncFn(Duration)) -> Result<Option<u64>> {
        let head = || {
            let (store, path) = (self.client.store.clone(), self.path.clone());
            self.run(async move {
                match store.head(&path).await {
                    Err(Error::NotFound { .. }) => Ok(None),
                    found => found.map(|it| Some(it.size)),
                }
            })
        };
        confirm_refusal(head, sleep).await
    }

    pub(super) async fn read(
        &self,
        range: Range<u64>,
        sleep: impl AsyncFn(Duration),
    ) -> Result<Bytes> {
        let get = || {
            let (store, path, range) =
                (self.client.store.clone(), self.path.clone(), range.clone());
            self.run(async move { store.get_range(&path, range).await })
        };
        confirm_refusal(get, sleep).await
    }

    pub(super) fn invalid(&self, problem: &str) -> ServiceError {
        ServiceError::new(Code::BackupInvalid, format!("{problem}: {}", self.path))
    }
}

/// Repeats a read that is refused, because a refusal ends the whole restore. It may pass: a server may be
/// restarting, and a reply to `HEAD` has no body that could say so. BR repeats after all other errors.
async fn confirm_refusal<T, F: Future<Output = Result<T>>>(
    read: impl Fn() -> F,
    sleep: impl AsyncFn(Duration),
) -> Result<T> {
    for seconds in &UPLOAD_PAUSES[..PAUSES_AT_FIRST] {
        match read().await {
            Err(error) if is_refusal(&error) => sleep(Duration::from_secs(*seconds)).await,
            result => return result,
        }
    }
    read().await
}
