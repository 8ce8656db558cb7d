//! Small files in a data directory.
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::watch;
use troupe_types::StoreId;
use troupe_types::pd::NodeInfo;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Replaces the file at `path`. After a crash or power failure, it has the old or the new content.
pub fn replace(path: &Path, content: &[u8]) -> std::io::Result<()> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    // Root must not write through a link that the directory's owner has left here.
    let _ = std::fs::remove_file(&temporary);
    let mut file = File::create_new(&temporary)?;
    file.write_all(content)?;
    file.sync_all()?;
    std::fs::rename(&temporary, path)?;
    path.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())
}

/// Creates `folder` if it is missing, and makes its name durable.
pub(crate) fn create_folder(folder: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(folder)?;
    File::open(folder.join(".."))?.sync_all()
}

/// Keeps a JSON file up to date. The disk may be stalled, so a thread of its own does the writing.
pub(crate) struct Saver(watch::Sender<Vec<u8>>);

impl Saver {
    pub(crate) fn start(path: PathBuf) -> Self {
        let (sender, latest) = watch::channel(Vec::new());
        std::thread::spawn(move || keep_saving(&path, latest));
        Self(sender)
    }

    pub(crate) fn save(&self, value: &impl serde::Serialize) {
        self.0.send_replace(serde_json::to_vec_pretty(value).expect("invariant: it is plain JSON"));
    }
}

fn keep_saving(path: &Path, mut latest: watch::Receiver<Vec<u8>>) {
    let mut has_failed = false;
    while futures::executor::block_on(latest.changed()).is_ok() {
        let content = latest.borrow_and_update().clone();
        if std::fs::read(path).is_ok_and(|saved| saved == content) {
            continue;
        }
        let result = replace(path, &content);
        if let Err(error) = &result {
            if !has_failed {
                tracing::warn!(%error, path = %path.display(), "cannot save a file for the next start");
            }
            std::thread::sleep(RETRY_INTERVAL);
            // Retry, unless the node has stopped.
            if latest.has_changed().is_ok() {
                latest.mark_changed();
            }
        }
        has_failed = result.is_err();
    }
}

/// Nodes and their Stores, as reported by PD.
pub type DirectoryList = Vec<(NodeInfo, Vec<StoreId>)>;

pub(crate) fn directory_file(folder: &Path) -> PathBuf {
    folder.join("nodes.json")
}

/// Returns the list of nodes in the data directory `folder`.
pub fn nodes_known_to(folder: &Path) -> DirectoryList {
    let Ok(text) = std::fs::read_to_string(directory_file(folder)) else {
        return Vec::new();
    };
    serde_json::from_str(&text).unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read the list of nodes; waiting for other nodes to connect");
        Vec::new()
    })
}

#[cfg(test)]
mod tests;
