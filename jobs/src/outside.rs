//! The port through which jobs reach files and other servers, and its real implementation.
use crate::buckets::unavailable;
use crate::http::Sender;
use crate::{Remote, Result, fail, names};
use bytes::Bytes;
use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use std::path::PathBuf;
use troupe_types::Code;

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
        match names::parse(location)? {
            (Some(bucket), folder) => Ok((bucket.open()?, folder)),
            (None, folder) => Ok((self.local_store(&folder)?, folder)),
        }
    }

    fn directory(&self) -> Result<Box<dyn ObjectStore>> {
        self.local_store(&Path::default())
    }

    fn allows(&self, location: &str) -> bool {
        names::parse(location).is_ok_and(|(bucket, it)| bucket.is_some() || !self.has_link(&it))
    }

    fn endpoint(&self, remote: &Remote, is_cluster: bool) -> Result<Box<dyn Endpoint>> {
        Ok(Box::new(Sender::new(remote, is_cluster)?))
    }
}

impl RealOutside {
    fn has_link(&self, path: &Path) -> bool {
        let (root, folder) = (&self.directory, self.directory.join(path.as_ref()));
        folder.ancestors().take_while(|it| it != root).any(|it| it.is_symlink())
    }

    /// Returns the store of the directory, for use at `path`. Fails if a link could lead out of it there.
    pub fn local_store(&self, path: &Path) -> Result<Box<dyn ObjectStore>> {
        let root = &self.directory;
        if self.has_link(path) {
            return fail(Code::BadParameter, format!("the path {path} contains a symbolic link"));
        }
        let root = std::fs::create_dir_all(root).and_then(|()| root.canonicalize());
        let root = root.map_err(|error| unavailable("jobs.directory", &error))?;
        // The files are durable only if the directory is.
        let _ = std::fs::File::open(root.join("..")).and_then(|parent| parent.sync_all());
        match LocalFileSystem::new_with_prefix(root) {
            Ok(store) => Ok(Box::new(store.with_fsync(true))),
            Err(error) => Err(unavailable("jobs.directory", &error)),
        }
    }
}
