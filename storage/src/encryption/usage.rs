//! Finds out from the files' headers how much of a data directory is encrypted.
use super::{Encryption, HEADER_BYTES, header, is_encrypted, read_head};
use std::fs::File;
use std::path::{Path, PathBuf};

/// The folders of a data directory that hold users' data.
const FOLDERS: [&str; 4] = ["kv", "raft", "snap", "recordings"];

/// The size of a directory's files with users' data, by their state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub plain_bytes: u64,
    pub earlier_key_bytes: u64,
    pub current_key_bytes: u64,
    pub plain_files: Vec<PathBuf>,
}

impl Encryption {
    /// Reads the header of every file with users' data in the data directory `folder`.
    #[must_use]
    pub fn usage(&self, folder: &Path) -> Usage {
        let (mut usage, current) = (Usage::default(), self.current_key());
        let mut left = Vec::from(FOLDERS.map(|name| folder.join(name)));
        while let Some(path) = left.pop() {
            if path.is_dir() {
                left.extend(files_in(&path).filter(|path| may_hold_data(path)));
                continue;
            }
            // Files come and go meanwhile. A new one may have space but no header yet.
            let Some((head, bytes)) = head_and_size(&path) else { continue };
            match header::decode(&head).next() {
                Some((first, _)) if Some(first.key) == current => usage.current_key_bytes += bytes,
                _ if is_encrypted(&head) => usage.earlier_key_bytes += bytes,
                _ if head.iter().all(|byte| *byte == 0) => {}
                _ => {
                    usage.plain_bytes += bytes;
                    usage.plain_files.push(path);
                }
            }
        }
        usage
    }
}

/// Returns whether the engine in the data directory `folder` has ever run with encryption.
pub(super) fn has_encrypted_manifest(folder: &Path) -> bool {
    let current = std::fs::read_to_string(folder.join("kv/CURRENT")).unwrap_or_default();
    let manifest = head_and_size(&folder.join("kv").join(current.trim_end()));
    manifest.is_some_and(|(head, _)| is_encrypted(&head))
}

fn files_in(folder: &Path) -> impl Iterator<Item = PathBuf> {
    std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Never open `LOCK`: closing it would release the lock that this process holds.
fn may_hold_data(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    !["CURRENT", "IDENTITY", "LOCK", "LOG", "SYNCED"].contains(&&*name)
        && !name.starts_with("OPTIONS-")
        && ![".log", ".dbtmp"].iter().any(|ending| name.ends_with(ending))
}

fn head_and_size(path: &Path) -> Option<(Vec<u8>, u64)> {
    let file = File::open(path).ok()?;
    Some((read_head(&file, HEADER_BYTES).ok()?, file.metadata().ok()?.len()))
}
