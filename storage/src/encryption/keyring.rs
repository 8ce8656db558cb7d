//! The data keys of one directory, and the file that holds them.
//!
//! ```text
//! mark | master key's id, 8 bytes | nonce, 12 bytes | AES-256-GCM of the keys | CRC-32C of all before
//! each key: id u32 | created, in Unix milliseconds u64 | 32 bytes           little endian; oldest first
//! ```
//! The file is replaced atomically, and a key is used only once it is durable. No key is ever
//! dropped, so no crash and no race can leave a file without its key.
use super::cipher::{self, Key, random};
use super::master::{MasterId, MasterKey, MasterKeys};
use super::{KeyError, replace_file, sync_parent};
use parking_lot::{Mutex, RwLock};
use ring::aead::{Aad, NONCE_LEN, Nonce};
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;
use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;
use troupe_types::UnixMillis;

/// Name of the file in a data directory that holds its data keys.
pub const KEYS_FILE: &str = "encryption-keys";

const MARK: &[u8] = b"Troupe data keys 1\n";
const KEY_BYTES: usize = 4 + 8 + 32;

/// What a directory is encrypted with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyStatus {
    /// The id of the master key that opens the directory.
    pub master_key: String,
    pub data_keys: usize,
    /// When the current data key was created.
    pub rotated_at: UnixMillis,
}

#[derive(Clone)]
struct DataKey {
    id: u32,
    created: UnixMillis,
    secret: [u8; 32],
    expanded: Key,
}

impl DataKey {
    /// Ids are random, so that a file from another directory is recognised as such.
    fn generate(others: &[Self], created: UnixMillis) -> Self {
        loop {
            let (id, secret) = (u32::from_le_bytes(random()), random());
            if others.iter().all(|other| other.id != id) {
                return Self { id, created, secret, expanded: cipher::expand(&secret) };
            }
        }
    }

    fn encode(&self) -> Vec<u8> {
        [&self.id.to_le_bytes()[..], &self.created.get().to_le_bytes(), &self.secret].concat()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (id, rest) = bytes.split_first_chunk()?;
        let (created, secret) = rest.split_first_chunk()?;
        let (id, created) = (u32::from_le_bytes(*id), UnixMillis(u64::from_le_bytes(*created)));
        let secret = secret.try_into().ok()?;
        Some(Self { id, created, secret, expanded: cipher::expand(&secret) })
    }
}

#[derive(Clone)]
struct Keys {
    master: MasterId,
    /// Never empty.
    all: Vec<DataKey>,
}

impl Keys {
    fn current(&self) -> &DataKey {
        &self.all[self.all.len() - 1]
    }
}

pub(super) struct Keyring {
    folder: PathBuf,
    keys: RwLock<Keys>,
    /// The durable content of the file that holds `keys`. Locked during a rotation.
    saved: Mutex<Vec<u8>>,
}

impl Keyring {
    /// Returns `None` if `folder` has no keys.
    pub(super) fn read(
        folder: &Path,
        masters: Option<&MasterKeys>,
    ) -> Result<Option<Self>, KeyError> {
        let path = folder.join(KEYS_FILE);
        let saved = match std::fs::read(&path) {
            Ok(file) => file,
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                return Ok(None);
            }
            Err(source) => return Err(KeyError::Io { path, source }),
        };
        let (mut file, lost) = (saved.clone(), || KeyError::Lost(path.clone()));
        let (id, nonce, sealed) = split(&mut file).ok_or_else(lost)?;
        let masters = masters.ok_or_else(|| KeyError::NoMasterKey(folder.to_owned()))?;
        let opened =
            find_master(folder, masters, id)?.key.open_in_place(nonce, Aad::from(MARK), sealed);
        let all = opened.map_err(|_| lost())?.chunks(KEY_BYTES).map(DataKey::decode);
        let all = all.collect::<Option<Vec<_>>>().filter(|all| !all.is_empty()).ok_or_else(lost)?;
        // A killed process may have renamed the file without making that durable. A read-only
        // copy cannot be synced, and gets no new files either.
        let _ = sync_parent(&path);
        Ok(Some(Self::new(folder, Keys { master: id, all }, saved)))
    }

    pub(super) fn create(
        folder: &Path,
        masters: &MasterKeys,
        now: UnixMillis,
    ) -> Result<Self, KeyError> {
        let path = folder.join(KEYS_FILE);
        // Of two processes that start at once, one could replace the keys that the other uses.
        let _alone = File::open(folder).and_then(|folder| folder.lock().map(|()| folder));
        if path.exists() || is_engine_open(folder) {
            return Err(KeyError::InUse(folder.to_owned()));
        }
        let all = vec![DataKey::generate(&[], now)];
        let saved = save(folder, &all, masters.first())?;
        Ok(Self::new(folder, Keys { master: masters.first().id, all }, saved))
    }

    fn new(folder: &Path, keys: Keys, saved: Vec<u8>) -> Self {
        Self { folder: folder.to_owned(), keys: RwLock::new(keys), saved: Mutex::new(saved) }
    }

    pub(super) fn rotate(
        &self,
        masters: &MasterKeys,
        now: UnixMillis,
        lifetime: Duration,
    ) -> Result<bool, KeyError> {
        let mut saved = self.saved.lock();
        let Keys { master, mut all } = self.keys.read().clone();
        // A source that has only other keys is more likely a mistake than a rotation.
        find_master(&self.folder, masters, master)?;
        let age = now.get().saturating_sub(all[all.len() - 1].created.get());
        let is_due = master != masters.first().id || Duration::from_millis(age) >= lifetime;
        // While the node runs, it can still repair a file that is missing, damaged or outdated.
        if !is_due && std::fs::read(self.folder.join(KEYS_FILE)).is_ok_and(|file| file == *saved) {
            return Ok(false);
        }
        // The file may have gained keys that this process has not seen: from a failed rotation,
        // or from the previous process, before this one could lock the database.
        if let Ok(Some(found)) = Self::read(&self.folder, Some(masters)) {
            let mut unseen = found.keys.into_inner().all;
            unseen.retain(|key| self.find(key.id).is_none());
            all.extend(unseen);
        }
        all.push(DataKey::generate(&all, now));
        *saved = save(&self.folder, &all, masters.first())?;
        *self.keys.write() = Keys { master: masters.first().id, all };
        Ok(true)
    }

    pub(super) fn current_id(&self) -> u32 {
        self.keys.read().current().id
    }

    pub(super) fn find(&self, id: u32) -> Option<Key> {
        self.keys.read().all.iter().rfind(|key| key.id == id).map(|key| key.expanded.clone())
    }

    pub(super) fn status(&self) -> KeyStatus {
        let keys = self.keys.read();
        let (master_key, rotated_at) = (hex::encode(keys.master), keys.current().created);
        KeyStatus { master_key, data_keys: keys.all.len(), rotated_at }
    }
}

/// Returns whether another process holds RocksDB's lock. It would release this process's own.
fn is_engine_open(folder: &Path) -> bool {
    File::open(folder.join("kv/LOCK")).is_ok_and(|file| {
        let locked = fcntl_lock(&file, FlockOperation::NonBlockingLockShared);
        matches!(locked, Err(Errno::AGAIN | Errno::ACCESS))
    })
}

fn find_master<'a>(
    folder: &Path,
    masters: &'a MasterKeys,
    id: MasterId,
) -> Result<&'a MasterKey, KeyError> {
    masters.find(id).ok_or_else(|| KeyError::WrongMasterKey {
        folder: folder.to_owned(),
        needed: hex::encode(id),
        given: masters.ids().join(", "),
    })
}

/// The checksum tells a damaged file from a wrong master key.
fn split(file: &mut [u8]) -> Option<(MasterId, Nonce, &mut [u8])> {
    let (checked, checksum) = file.split_last_chunk_mut()?;
    if crc32c::crc32c(checked) != u32::from_le_bytes(*checksum) || !checked.starts_with(MARK) {
        return None;
    }
    let (id, rest) = checked[MARK.len()..].split_first_chunk_mut()?;
    let (nonce, sealed) = rest.split_first_chunk_mut()?;
    Some((*id, Nonce::assume_unique_for_key(*nonce), sealed))
}

/// Returns what it has written.
fn save(folder: &Path, keys: &[DataKey], master: &MasterKey) -> Result<Vec<u8>, KeyError> {
    let mut sealed: Vec<u8> = keys.iter().flat_map(DataKey::encode).collect();
    let nonce = random::<NONCE_LEN>();
    let unique = Nonce::assume_unique_for_key(nonce);
    let sealing = master.key.seal_in_place_append_tag(unique, Aad::from(MARK), &mut sealed);
    sealing.expect("invariant: the keys are far below the limit of AES-GCM");
    let mut content = [MARK, &master.id, &nonce, &sealed].concat();
    content.extend(crc32c::crc32c(&content).to_le_bytes());
    let path = folder.join(KEYS_FILE);
    replace_file(&path, |file| file.write_all(&content))
        .map_err(|source| KeyError::Io { path, source })?;
    Ok(content)
}
