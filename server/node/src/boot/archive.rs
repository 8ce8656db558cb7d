//! Keeps recordings in `recordings/` in a node's first data directory.
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::Semaphore;
use troupe_actors::runtime::observe::recording::{Archive, Recording};
use troupe_storage::encryption::Encryption;

/// The number of files that are kept for each cause, so that requests never displace a crash.
const FILES_KEPT: usize = 16;

pub(super) struct FileArchive {
    folder: PathBuf,
    encryption: Encryption,
    /// Limits the recordings that wait for a slow disk.
    writers: Arc<Semaphore>,
}

impl FileArchive {
    pub(super) fn new(data: &Path, encryption: Encryption) -> Self {
        let folder = std::path::absolute(data).unwrap_or_else(|_| data.into()).join("recordings");
        Self { folder, encryption, writers: Arc::new(Semaphore::new(FILES_KEPT)) }
    }
}

impl Archive for FileArchive {
    fn save(&self, recording: Recording) -> io::Result<PathBuf> {
        write(&self.folder, &self.encryption, &recording)
    }

    fn save_later(&self, recording: Recording) {
        let Ok(permit) = self.writers.clone().try_acquire_owned() else { return };
        let (folder, encryption) = (self.folder.clone(), self.encryption.clone());
        let _ = std::thread::Builder::new().name("recording".to_owned()).spawn(move || {
            let (actor, _permit) = (&recording.actor, permit);
            match write(&folder, &encryption, &recording) {
                Ok(file) => tracing::warn!(actor, file = %file.display(), "saved a recording for `troupe debug replay`"),
                Err(error) => tracing::warn!(actor, %error, "cannot save a recording"),
            }
        });
    }
}

fn write(folder: &Path, encryption: &Encryption, recording: &Recording) -> io::Result<PathBuf> {
    let suffix = format!("-{}.rec", recording.cause.name());
    let name = format!("{:013}-{}{suffix}", recording.at.get(), recording.actor.replace('/', "-"));
    std::fs::create_dir_all(folder)?;
    make_room(folder, &suffix)?;
    // Only its owner can read a temporary file, and a recording holds keys and values.
    let mut file = tempfile::NamedTempFile::new_in(folder)?;
    file.write_all(&encryption.seal(&recording.encode()))?;
    file.persist(folder.join(&name))?;
    Ok(folder.join(name))
}

/// Deletes the oldest files whose names end in `suffix`, until one more fits.
fn make_room(folder: &Path, suffix: &str) -> io::Result<()> {
    let files = std::fs::read_dir(folder)?.filter_map(Result::ok).map(|entry| entry.path());
    let mut files: Vec<PathBuf> =
        files.filter(|it| it.to_string_lossy().ends_with(suffix)).collect();
    files.sort_unstable();
    // Another writer may have deleted the same file.
    files.iter().rev().skip(FILES_KEPT - 1).for_each(|file| _ = std::fs::remove_file(file));
    Ok(())
}

#[cfg(test)]
mod tests;
