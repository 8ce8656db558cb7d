//! The folder or bucket of a backup.
//!
//! TiKV uses any path, server and credentials that a request names. Here a request becomes a location of
//! Troupe's own backups: a folder below `jobs.directory`, or a bucket on the server that the node's
//! environment names, with the node's credentials.
use super::{Result, invalid};
use crate::import::blocking;
use crate::proto::backup::StorageBackend;
use crate::proto::backup::storage_backend::Backend;
use crate::shared::Shared;
use bytes::Bytes;
use object_store::memory::InMemory;
use object_store::path::Path as ObjectPath;
use object_store::{Error, ObjectStore, ObjectStoreExt};
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, LazyLock};
use tokio::runtime::{Builder, Handle, Runtime};
use troupe_actors::client::kv_service::ServiceError;
use troupe_jobs::{Outside, RealOutside, unavailable};

/// Signing and sending megabytes would hold up the other requests on a gateway's thread.
static TRANSFERS: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
    Builder::new_multi_thread().worker_threads(1).thread_name("transfers").enable_all().build()
});

/// Returns the location that `backend` stands for. `variable` reads the node's environment.
pub(super) fn location(
    backend: &StorageBackend,
    directory: &Path,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<String> {
    // Otherwise BR and the nodes could each write their part of a backup to another server.
    let same = |what: &str, asked: &str, names: &[&str]| {
        let ours = names.iter().find_map(|name| variable(name)).unwrap_or_default();
        if asked.is_empty() || asked.trim_end_matches('/') == ours.trim_end_matches('/') {
            return Ok(());
        }
        let names = names.join(" or ");
        Err(invalid(format!(
            "a node uses only its own {what}; set {names} to the same one on all nodes"
        )))
    };
    let (scheme, bucket, prefix) = match &backend.backend {
        Some(Backend::Local(local)) => return below(directory, &local.path),
        Some(Backend::S3(it)) => {
            same(
                "endpoint",
                &it.endpoint,
                &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"],
            )?;
            ("s3", &it.bucket, &it.prefix)
        }
        Some(Backend::Gcs(it)) if it.endpoint.is_empty() => ("gs", &it.bucket, &it.prefix),
        Some(Backend::Gcs(_)) => return Err(invalid("a gcs:// location cannot name an endpoint")),
        Some(Backend::AzureBlobStorage(it)) => {
            same("endpoint", &it.endpoint, &["AZURE_STORAGE_ENDPOINT"])?;
            same("account", &it.account_name, &["AZURE_STORAGE_ACCOUNT_NAME"])?;
            ("az", &it.bucket, &it.prefix)
        }
        Some(Backend::Noop(_)) | None => {
            return Err(invalid("the storage must be local://, s3://, gcs:// or azure://"));
        }
    };
    Ok(format!("{scheme}://{bucket}/{}", prefix.trim_matches('/')).trim_end_matches('/').to_owned())
}

fn below(directory: &Path, path: &str) -> Result<String> {
    let absolute = std::path::absolute(directory).unwrap_or_else(|_| directory.into());
    let roots = [absolute.clone()].into_iter().chain(directory.canonicalize());
    let mut relative = roots.filter_map(|root| Path::new(path).strip_prefix(root).ok()?.to_str());
    relative.find(|it| !it.is_empty() && !it.contains("://")).map(str::to_owned).ok_or_else(|| {
        invalid(format!(
            "a local:// path must be below the node's jobs.directory, which is {}; \
             set that to a folder that TiDB and all nodes share",
            absolute.display()
        ))
    })
}

/// Refuses options that new files would silently lack.
pub(super) fn check_upload_options(backend: &StorageBackend) -> Result<()> {
    let any = |options: &[&String]| options.iter().any(|it| !it.is_empty());
    let has_options = match &backend.backend {
        Some(Backend::S3(it)) => any(&[&it.storage_class, &it.acl, &it.sse, &it.sse_kms_key_id]),
        Some(Backend::Gcs(it)) => any(&[&it.storage_class, &it.predefined_acl]),
        Some(Backend::AzureBlobStorage(it)) => {
            any(&[&it.storage_class, &it.encryption_scope]) || it.encryption_key.is_some()
        }
        Some(Backend::Local(_) | Backend::Noop(_)) | None => false,
    };
    if has_options {
        return Err(invalid(
            "a backup cannot choose a storage class, an ACL or server-side encryption; set them on the bucket",
        ));
    }
    Ok(())
}

/// A file in a backup's location, which need not exist.
#[derive(Clone)]
pub(super) struct Object {
    store: Arc<dyn ObjectStore>,
    path: ObjectPath,
    /// For errors.
    name: String,
    runtime: Handle,
}

impl Object {
    /// `name` may start with folders.
    pub(super) async fn open(
        shared: &Shared,
        backend: &StorageBackend,
        name: &str,
    ) -> Result<Self> {
        if !name.ends_with(".sst") || name.contains(':') {
            return Err(invalid(
                "the name of a backup's file must end with .sst, and have no colon",
            ));
        }
        let (config, backend, name) = (&shared.parts.config, backend.clone(), name.to_owned());
        let outside = RealOutside { directory: config.jobs_directory() };
        let runtime = match backend.backend {
            // Each file has a store of its own, which is dropped with it.
            Some(Backend::Noop(_)) => {
                let (store, path) = (Arc::new(InMemory::new()), name.as_str().into());
                return Ok(Self { store, path, name, runtime: Handle::current() });
            }
            Some(Backend::Local(_)) | None => Handle::current(),
            _ => TRANSFERS.as_ref().map_err(|error| unavailable(&name, error))?.handle().clone(),
        };
        let open = move || {
            let folder = location(&backend, &outside.directory, &|it| std::env::var(it).ok())?;
            // The rules for a location thus cover the file's name too.
            let name = format!("{folder}/{name}");
            let (store, path) = outside.store(&name)?;
            Ok(Self { store: store.into(), path, name, runtime })
        };
        blocking(shared, open).await
    }

    async fn run<T: Send + 'static>(
        &self,
        request: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> Result<T> {
        let result =
            self.runtime.spawn(request).await.map_err(|error| unavailable(&self.name, &error))?;
        result.map_err(|error| unavailable(&self.name, &error))
    }

    /// Writes the file durably.
    pub(super) async fn write(&self, content: Bytes) -> Result<()> {
        let Self { store, path, .. } = self.clone();
        self.run(async move { store.put(&path, content.into()).await.map(drop) }).await
    }

    /// Returns `None` if the file does not exist.
    pub(super) async fn size(&self) -> Result<Option<u64>> {
        let Self { store, path, .. } = self.clone();
        let head = async move {
            match store.head(&path).await {
                Err(Error::NotFound { .. }) => Ok(None),
                found => found.map(|it| Some(it.size)),
            }
        };
        self.run(head).await
    }

    pub(super) async fn read(&self, range: Range<u64>) -> Result<Bytes> {
        let Self { store, path, .. } = self.clone();
        self.run(async move { store.get_range(&path, range).await }).await
    }

    pub(super) fn invalid(&self, problem: &str) -> ServiceError {
        invalid(format!("{}: {problem}", self.name))
    }
}
