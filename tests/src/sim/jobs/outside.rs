//! The object store and the servers that simulated jobs write to. A write may be lost, lose its
//! reply, or take effect long after its sender has given up.
use crate::sim::net::millis;
use crate::sim::plan::one_of;
use bytes::Bytes;
use futures::stream::BoxStream;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult,
};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};
use troupe_actors::client::kv_service::ServiceError;
use troupe_actors::runtime::env::Rng;
use troupe_jobs::{Endpoint, Outside, Remote};
use troupe_types::Code;

const TIMEOUT: Duration = Duration::from_secs(2);
/// No request takes effect later than this.
pub(super) const MAX_DELAY: Duration = Duration::from_secs(6);

pub(super) type Reply = Result<Bytes, ServiceError>;

/// A request that has reached its server.
pub(super) struct Posted {
    pub(super) is_for_cluster: bool,
    pub(super) body: Bytes,
    pub(super) reply: oneshot::Sender<Reply>,
}

#[derive(Clone)]
pub(super) struct SimOutside {
    pub(super) files: Arc<InMemory>,
    servers: mpsc::UnboundedSender<Posted>,
    /// `None` once the faults have ended.
    faults: Arc<Mutex<Option<Box<dyn Rng>>>>,
}

impl SimOutside {
    pub(super) fn new(rng: Box<dyn Rng>, servers: mpsc::UnboundedSender<Posted>) -> Self {
        Self { files: Arc::default(), servers, faults: Arc::new(Mutex::new(Some(rng))) }
    }

    pub(super) fn heal(&self) {
        *self.faults.lock().unwrap() = None;
    }

    /// Returns how long a request takes to arrive, if it does, and whether its reply does.
    fn draw(&self) -> (Option<Duration>, bool) {
        let mut faults = self.faults.lock().unwrap();
        let Some(rng) = faults.as_deref_mut() else { return (Some(millis(5)), true) };
        let longest = one_of(rng, &[20, 20, 20, 20, 20, 500, 500, MAX_DELAY.as_millis() as u64]);
        let delay = millis(rng.between(1, longest));
        ((rng.between(0, 16) > 0).then_some(delay), rng.between(0, 16) > 0)
    }

    /// Sends a request that has `effect`. Returns `None` if no reply arrives.
    async fn send<T: Send + 'static>(
        &self,
        effect: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let (delay, has_reply) = self.draw();
        let delay = delay?;
        let served = tokio::spawn(async move {
            sleep(delay).await;
            effect.await
        });
        timeout(TIMEOUT, served).await.ok()?.ok().filter(|_| has_reply)
    }
}

impl Outside for SimOutside {
    fn store(&self, location: &str) -> Result<(Box<dyn ObjectStore>, Path), ServiceError> {
        Ok((Box::new(self.clone()), folder_of(location)))
    }

    fn endpoint(
        &self,
        _: &Remote,
        is_for_cluster: bool,
    ) -> Result<Box<dyn Endpoint>, ServiceError> {
        Ok(Box::new(Client { outside: self.clone(), is_for_cluster }))
    }
}

pub(super) fn folder_of(location: &str) -> Path {
    location.trim_start_matches("s3://").into()
}

struct Client {
    outside: SimOutside,
    is_for_cluster: bool,
}

#[async_trait::async_trait]
impl Endpoint for Client {
    async fn post(&mut self, _content_type: &str, body: Bytes) -> Reply {
        let (servers, is_for_cluster) = (self.outside.servers.clone(), self.is_for_cluster);
        let served = self.outside.send(async move {
            let (reply, replied) = oneshot::channel();
            servers.send(Posted { is_for_cluster, body, reply }).ok()?;
            replied.await.ok()
        });
        match served.await.flatten() {
            Some(Err(error)) if matches!(error.code, Code::JobConflict | Code::TooLarge) => {
                Err(error)
            }
            Some(Ok(body)) => Ok(body),
            Some(Err(_)) | None => Err(ServiceError::new(Code::LocationUnavailable, "no reply")),
        }
    }
}

fn no_reply<T>() -> object_store::Result<T> {
    Err(object_store::Error::Generic { store: "simulated", source: "no reply".into() })
}

#[async_trait::async_trait]
impl ObjectStore for SimOutside {
    async fn put_opts(
        &self,
        path: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> object_store::Result<PutResult> {
        let (files, path) = (self.files.clone(), path.clone());
        self.send(async move { files.put_opts(&path, payload, options).await })
            .await
            .unwrap_or_else(no_reply)
    }

    /// Reads never fail, because checking a backup takes dozens of them and starts over after an error.
    async fn get_opts(&self, path: &Path, options: GetOptions) -> object_store::Result<GetResult> {
        sleep(millis(20)).await;
        self.files.get_opts(path, options).await
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, object_store::Result<ObjectMeta>> {
        self.files.list(prefix)
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> object_store::Result<Box<dyn MultipartUpload>> {
        unreachable!("jobs create each file at once")
    }

    fn delete_stream(
        &self,
        _: BoxStream<'static, object_store::Result<Path>>,
    ) -> BoxStream<'static, object_store::Result<Path>> {
        unreachable!("jobs delete no files")
    }

    async fn list_with_delimiter(&self, _: Option<&Path>) -> object_store::Result<ListResult> {
        unreachable!("jobs list no folders")
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> object_store::Result<()> {
        unreachable!("jobs copy no files")
    }
}

impl fmt::Debug for SimOutside {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for SimOutside {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the simulated object store")
    }
}
