//! Creates a file at most once on a file system without hard links, such as exFAT, SMB or many FUSE mounts.
//!
//! On these file systems, a rename always replaces its target. A writer therefore stages its file under a unique name,
//! deletes what its rivals have staged, checks that the target is absent, and renames. Of any two
//! writers, the one that staged second either deletes the other's file, whose rename then fails, or sees
//! the target. Both may fail and try again. A writer that hangs or dies blocks no one.
use crate::http::root_cause;
use crate::names::below;
use bytes::Bytes;
use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{Error, ObjectMeta, ObjectStore, ObjectStoreExt, Result};
use std::io::{self, ErrorKind};
use troupe_actors::transport::tls::secrets;

/// Returns whether `error` is how a local file system refuses a hard link.
pub(crate) fn lacks_links(error: &Error) -> bool {
    let kind = root_cause(error).downcast_ref::<io::Error>().map(io::Error::kind);
    matches!(error, Error::Generic { store: "LocalFileSystem", .. })
        && matches!(
            kind,
            Some(ErrorKind::PermissionDenied | ErrorKind::Unsupported | ErrorKind::TooManyLinks)
        )
}

/// Creates `target` by way of the folder `staging`. Returns `false` if it exists.
pub(crate) async fn create(
    store: &dyn ObjectStore,
    staging: &Path,
    target: &Path,
    content: Bytes,
) -> Result<bool> {
    let own = below(staging, &hex::encode(secrets::random::<16>()));
    store.put(&own, content.into()).await?;
    let staged: Vec<ObjectMeta> = store.list(Some(staging)).try_collect().await?;
    for rival in staged.iter().filter(|it| it.location != own) {
        was_found(store.delete(&rival.location).await)?;
    }
    if was_found(store.head(target).await)? {
        return was_found(store.delete(&own).await).map(|_| false);
    }
    store.rename(&own, target).await.map(|()| true)
}

/// Returns whether the file that a request names was there.
pub(crate) fn was_found<T>(result: Result<T>) -> Result<bool> {
    match result {
        Ok(_) => Ok(true),
        Err(Error::NotFound { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}
