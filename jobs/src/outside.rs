//! The port through which jobs reach files and other servers, and its real implementation.
use crate::http::{Connector, Sender, unavailable};
use crate::{Remote, Result, fail};
use bytes::Bytes;
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectStore, RetryConfig};
use std::path::PathBuf;
use troupe_types::Code;

const LOCATION_HINT: &str = "a location must be a relative path such as `daily/monday`, which is below the node's jobs.directory, or s3://, gs:// or az:// followed by a bucket and a path; use letters, digits, `-`, `_` and `.`";

/// Everything outside the cluster that jobs use. The simulator has its own.
pub trait Outside: Send + Sync {
    /// Returns the store that holds `location`, and the location's folder there.
    fn store(&self, location: &str) -> Result<(Box<dyn ObjectStore>, Path)>;

    /// Returns the store that holds this node's folders.
    fn directory(&self) -> Result<Box<dyn ObjectStore>> {
        fail(Code::NotSupported, "this node has no folders; name a location")
    }

    /// Returns whether `location` is a valid name, without opening it.
    fn allows(&self, _location: &str) -> bool {
        true
    }

    /// Returns a client for a feed's `remote`, which is another cluster or a webhook.
    fn endpoint(&self, remote: &Remote, is_cluster: bool) -> Result<Box<dyn Endpoint>>;
}

/// Sends batches to a webhook or another cluster.
#[async_trait::async_trait]
pub trait Endpoint: Send {
    /// Posts `body`, and returns the body of a successful response.
    async fn post(&mut self, content_type: &str, body: Bytes) -> Result<Bytes>;
}

/// This machine's folders, object stores and HTTP servers.
pub struct RealOutside {
    /// The folder that holds local backups and feeds.
    pub directory: PathBuf,
}

impl Outside for RealOutside {
    fn store(&self, location: &str) -> Result<(Box<dyn ObjectStore>, Path)> {
        match location.split_once("://") {
            Some((scheme, rest)) if is_plain(rest) => {
                let (bucket, folder) = rest.split_once('/').unwrap_or((rest, ""));
                match object_store(scheme, bucket) {
                    Some(Ok(store)) => Ok((store, folder.into())),
                    Some(Err(error)) => Err(unavailable(location, &error)),
                    None => fail(Code::BadParameter, LOCATION_HINT),
                }
            }
            None if is_plain(location) => Ok((self.local_store(location)?, location.into())),
            Some(_) | None => fail(Code::BadParameter, LOCATION_HINT),
        }
    }

    fn directory(&self) -> Result<Box<dyn ObjectStore>> {
        self.local_store("")
    }

    fn allows(&self, location: &str) -> bool {
        match location.split_once("://") {
            Some((_, rest)) => is_plain(rest),
            None => is_plain(location) && !self.has_link(location),
        }
    }

    fn endpoint(&self, remote: &Remote, is_cluster: bool) -> Result<Box<dyn Endpoint>> {
        Ok(Box::new(Sender::new(remote, is_cluster)?))
    }
}

impl RealOutside {
    fn has_link(&self, location: &str) -> bool {
        let (root, folder) = (&self.directory, self.directory.join(location));
        folder.ancestors().take_while(|it| it != root).any(|it| it.is_symlink())
    }

    fn local_store(&self, location: &str) -> Result<Box<dyn ObjectStore>> {
        let root = &self.directory;
        if self.has_link(location) {
            return fail(
                Code::BadParameter,
                format!("the path {location} contains a symbolic link"),
            );
        }
        let root = std::fs::create_dir_all(root).and_then(|()| root.canonicalize());
        let root = root.map_err(|error| unavailable("jobs.directory", &error))?;
        // The files are durable only if the directory is.
        let _ = std::fs::File::open(root.join("..")).and_then(|parent| parent.sync_all());
        match LocalFileSystem::new_with_prefix(root) {
            Ok(store) => Ok(Box::new(store.with_fsync(true))),
            Err(error) => Err(unavailable(location, &error)),
        }
    }
}

fn is_plain(path: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.=:".contains(c);
    // The folder of a backup's part does not count towards the length.
    let (backup, part) = path.rsplit_once("/0-part-").unwrap_or((path, ""));
    backup.len().max(part.len()) <= 255
        && path
            .split('/')
            .all(|part| !part.is_empty() && !part.starts_with('.') && part.chars().all(is_allowed))
}

/// Credentials and other settings come from the node's environment variables.
fn object_store(scheme: &str, bucket: &str) -> Option<object_store::Result<Box<dyn ObjectStore>>> {
    // Jobs retry by themselves, and report the error meanwhile.
    let retry = RetryConfig { max_retries: 1, ..RetryConfig::default() };
    macro_rules! build {
        ($builder:expr) => {
            $builder
                .with_http_connector(Connector)
                .with_retry(retry)
                .build()
                .map(|it| Box::new(it) as _)
        };
    }
    match scheme {
        "s3" => Some(build!(AmazonS3Builder::from_env().with_bucket_name(bucket))),
        "gs" => Some(build!(GoogleCloudStorageBuilder::from_env().with_bucket_name(bucket))),
        "az" => Some(build!(MicrosoftAzureBuilder::from_env().with_container_name(bucket))),
        _ => None,
    }
}
