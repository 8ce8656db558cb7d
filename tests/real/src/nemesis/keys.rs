//! Encryption during a run: the nodes' master keys, which may rotate all the time.
use clap::ValueEnum;
use std::path::{Path, PathBuf};
use std::time::Duration;
use troupe_storage::encryption::{Encryption, KeySource};

/// The keys take turns. All stay in the file, because a node may be down for any number of turns.
const KEYS: usize = 7;
const ROTATION_INTERVAL: Duration = Duration::from_millis(700);

/// How the nodes of a run use encryption.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Mode {
    /// No encryption
    #[default]
    Off,
    /// One master key
    On,
    /// A new master key and data key more than once a second
    Rotating,
    /// Like `rotating`, but each node is plain until a fault restarts it
    Converting,
}

/// Writes the file of master keys for a run in `folder`, with key number `turn` first.
pub fn write(folder: &Path, turn: usize) -> PathBuf {
    let lines: Vec<_> = (turn..turn + KEYS).map(|key| format!("{:064x}", key % KEYS)).collect();
    let (new, file) = (folder.join("master.key.new"), folder.join("master.key"));
    std::fs::create_dir_all(folder).expect("create the run's directory");
    std::fs::write(&new, lines.join("\n")).expect("write the master keys");
    std::fs::rename(new, &file).expect("replace the master keys");
    file
}

/// Changes the master key for as long as it is polled.
pub async fn keep_rotating(folder: PathBuf) {
    for turn in 1..usize::MAX {
        tokio::time::sleep(ROTATION_INTERVAL).await;
        write(&folder, turn);
    }
}

/// Returns the keys of the data directory `data`, if it has any. `file` holds the master keys.
#[must_use]
pub fn unlock(data: &Path, file: Option<&String>) -> Encryption {
    let masters =
        file.map(|file| KeySource::File(file.into()).read().expect("read the master keys"));
    Encryption::unlock(data, masters.as_ref()).expect("unlock a stopped Store")
}
