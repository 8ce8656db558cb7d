//! The folder or bucket that a request names. Pure.
//!
//! TiKV uses any path, server and credentials in a request. A node goes only where its own backups can:
//! below `jobs.directory`, or to the server that its environment names, with its own credentials.
use super::{Result, invalid};
use crate::proto::backup::StorageBackend;
use crate::proto::backup::storage_backend::Backend;
use object_store::path::Path as ObjectPath;
use std::path::Path;
use troupe_actors::client::kv_service::ServiceError;
use troupe_jobs::{Bucket, Provider, literal_path};
use troupe_types::Code;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Location {
    /// `None` stands for `jobs.directory`.
    pub(super) bucket: Option<Bucket>,
    folder: String,
}

fn forbidden(detail: impl Into<String>) -> ServiceError {
    ServiceError::new(Code::Forbidden, detail)
}

impl Location {
    /// Returns the location that `backend` stands for. `variable` reads the node's environment.
    pub(super) fn of(
        backend: &StorageBackend,
        directory: &Path,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self> {
        // Otherwise BR and the nodes could each write their part of a backup to another server.
        let same = |what: &str, asked: &str, names: &[&str]| {
            let ours = names.iter().find_map(|name| variable(name)).unwrap_or_default();
            if asked.is_empty() || asked.trim_end_matches('/') == ours.trim_end_matches('/') {
                return Ok(());
            }
            let names = names.join(" or ");
            Err(forbidden(format!(
                "a node uses only its own {what}; set {names} to the same one on all nodes"
            )))
        };
        let (provider, bucket, folder) = match &backend.backend {
            Some(Backend::Local(local)) => {
                return Ok(Self { bucket: None, folder: below(directory, &local.path)? });
            }
            Some(Backend::S3(it)) => {
                let names = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
                same("endpoint", &it.endpoint, &names)?;
                (Provider::S3, &it.bucket, it.prefix.trim_matches('/').to_owned())
            }
            Some(Backend::Gcs(it)) if it.endpoint.is_empty() => {
                (Provider::Google, &it.bucket, clean(&it.prefix))
            }
            Some(Backend::Gcs(_)) => {
                return Err(forbidden("a gcs:// location cannot name an endpoint"));
            }
            Some(Backend::AzureBlobStorage(it)) => {
                same("endpoint", &it.endpoint, &["AZURE_STORAGE_ENDPOINT"])?;
                same("account", &it.account_name, &["AZURE_STORAGE_ACCOUNT_NAME"])?;
                (Provider::Azure, &it.bucket, clean(&it.prefix))
            }
            Some(Backend::Noop(_)) | None => {
                return Err(invalid("the storage must be local://, s3://, gcs:// or azure://"));
            }
        };
        Ok(Self { bucket: Some(Bucket::new(provider, bucket)?), folder })
    }

    /// Returns the very path at which BR and TiKV have the file `name`, which may start with folders.
    pub(super) fn path_of(&self, name: &str) -> Result<ObjectPath> {
        if ![".sst", ".log", ".meta", ".ts"].iter().any(|it| name.ends_with(it)) {
            return Err(invalid(
                "the name of a backup's file must end with .sst, .log, .meta or .ts",
            ));
        }
        let separator = if self.folder.is_empty() { "" } else { "/" };
        literal_path(&format!("{}{separator}{name}", self.folder))
    }
}

impl std::fmt::Display for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let bucket = self.bucket.as_ref().map(|it| format!("{it}/")).unwrap_or_default();
        f.write_str(format!("{bucket}{}", self.folder).trim_end_matches('/'))
    }
}

/// Resolves `.`, `..` and doubled slashes in the text, as BR does everywhere but on S3. The result has
/// no slash at either end.
fn clean(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|it| *it != "..") => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

/// Returns the absolute `path` relative to `directory`.
fn below(directory: &Path, path: &str) -> Result<String> {
    let absolute = std::path::absolute(directory).unwrap_or_else(|_| directory.into());
    let roots = [absolute.clone()].into_iter().chain(directory.canonicalize());
    let cleaned = if path.starts_with('/') { clean(path) } else { String::new() };
    let relative = |root: std::path::PathBuf| {
        Path::new(&cleaned).strip_prefix(clean(root.to_str()?)).ok()?.to_str().map(str::to_owned)
    };
    roots.filter_map(relative).find(|it| !it.is_empty()).ok_or_else(|| {
        forbidden(format!(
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
        return Err(forbidden(
            "a backup cannot choose a storage class, an ACL or server-side encryption; set them on the bucket",
        ));
    }
    Ok(())
}
