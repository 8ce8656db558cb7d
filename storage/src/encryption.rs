//! Encryption at rest. See `docs/adr/0040-encryption-at-rest.md`.
//!
//! ```text
//! master key ──AES-GCM──► data keys, in `encryption-keys` ──AES-CTR──► files
//! ```
//! Each file starts with a header that names its data key and nonce, so it can be renamed, linked
//! and copied like any other. Offsets and sizes above this module exclude the header.
//!
//! | file | subject |
//! |---|---|
//! | `master.rs` | reads master keys from a file or a command |
//! | `keyring.rs` | a directory's data keys, and their rotation |
//! | `header.rs`, `cipher.rs` | the start of a file; the keystream for the rest |
//! | `usage.rs` | how much of a directory is still plain |
//!
//! The engine and the Raft log each have a file layer on top of these.
use header::Segment;
use keyring::Keyring;
use std::borrow::Cow;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use troupe_types::UnixMillis;

mod cipher;
pub(crate) mod header;
mod keyring;
mod master;
mod usage;

pub use cipher::Cipher;
pub use header::{HEADER_BYTES, is_encrypted};
pub use keyring::{KEYS_FILE, KeyStatus};
pub use master::{KeySource, MasterKeys};
pub use usage::Usage;

/// Why the keys of a directory are not available. No message contains a key.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error("cannot get the master key: {0}")]
    Source(String),
    #[error("{} is encrypted, but no master key is configured", .0.display())]
    NoMasterKey(PathBuf),
    #[error("{} needs the master key with id {needed}, but got only {given}", folder.display())]
    WrongMasterKey { folder: PathBuf, needed: String, given: String },
    #[error("{} is missing or damaged, so the encrypted files beside it cannot be read", .0.display())]
    Lost(PathBuf),
    #[error("cannot encrypt {}: another process is using it; stop that one first", .0.display())]
    InUse(PathBuf),
    #[error("cannot use {}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
}

/// Encrypts and decrypts the files of one data directory. The default leaves files as they are.
/// Cheap to clone.
#[derive(Clone, Default)]
pub struct Encryption(Option<Arc<Keyring>>);

impl Encryption {
    /// Returns whether the data directory `folder` has data keys.
    #[must_use]
    pub fn is_used_in(folder: &Path) -> bool {
        folder.join(KEYS_FILE).exists()
    }

    /// Decrypts the data keys of `folder` with any of `masters`. Writes nothing. The result is off
    /// if the directory is not encrypted.
    ///
    /// # Errors
    /// Fails if the directory is encrypted, and its keys are lost or no master key fits.
    pub fn unlock(folder: &Path, masters: Option<&MasterKeys>) -> Result<Self, KeyError> {
        match Keyring::read(folder, masters)? {
            None if usage::has_encrypted_manifest(folder) => {
                Err(KeyError::Lost(folder.join(KEYS_FILE)))
            }
            keyring => Ok(Self(keyring.map(Arc::new))),
        }
    }

    /// Durably creates the first data key of `folder`, for which [`Self::unlock`] has found none.
    /// Fails if another process is using the directory.
    pub fn create(folder: &Path, masters: &MasterKeys, now: UnixMillis) -> Result<Self, KeyError> {
        Keyring::create(folder, masters, now).map(|keyring| Self(Some(Arc::new(keyring))))
    }

    /// Starts a new data key if the current one is older than `lifetime`, or if the first of
    /// `masters` is new; that one then protects all data keys, so [confirm](KeySource::confirm) it
    /// first. It also starts one to repair the file of keys. Returns whether it did.
    ///
    /// # Errors
    /// Fails, and changes nothing, unless `masters` includes the present master key.
    pub fn rotate(
        &self,
        masters: &MasterKeys,
        now: UnixMillis,
        lifetime: Duration,
    ) -> Result<bool, KeyError> {
        self.0.as_ref().map_or(Ok(false), |keyring| keyring.rotate(masters, now, lifetime))
    }

    /// Returns whether new files are encrypted.
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Describes the keys in use, if any.
    #[must_use]
    pub fn status(&self) -> Option<KeyStatus> {
        self.0.as_ref().map(|keyring| keyring.status())
    }

    /// Returns the id of the data key for new files.
    pub(crate) fn current_key(&self) -> Option<u32> {
        self.0.as_ref().map(|keyring| keyring.current_id())
    }

    /// Returns a keystream that has never been used, for the bytes from `start` on.
    pub(crate) fn new_segment(&self, start: u64) -> Option<(Segment, Cipher)> {
        let segment = Segment { key: self.current_key()?, nonce: cipher::random(), start };
        let cipher = self.cipher_for(&segment).expect("invariant: no data key is ever dropped");
        Some((segment, cipher))
    }

    pub(crate) fn cipher_for(&self, segment: &Segment) -> io::Result<Cipher> {
        let key = self.0.as_ref().and_then(|keyring| keyring.find(segment.key));
        let unknown = || damaged("it is encrypted with a data key that this directory lacks");
        Ok(Cipher::new(key.ok_or_else(unknown)?, segment.nonce))
    }

    /// Returns the header of a new file, which may be empty, and the cipher for its content.
    /// No offset of the file may be written twice.
    #[must_use]
    pub fn begin_file(&self) -> (Vec<u8>, Cipher) {
        let begin = |(segment, cipher)| (header::encode(&segment), cipher);
        self.new_segment(0).map(begin).unwrap_or_default()
    }

    /// Returns the cipher of a file that starts with `head`: its first [`HEADER_BYTES`] bytes, or
    /// all of a shorter file.
    ///
    /// # Errors
    /// Fails if the header is damaged or names an unknown key.
    pub fn cipher_of(&self, head: &[u8]) -> io::Result<Cipher> {
        if !is_encrypted(head) {
            return Ok(Cipher::default());
        }
        let first = header::decode(head).next();
        self.cipher_for(&first.ok_or_else(|| damaged("its encryption header is damaged"))?.0)
    }

    /// Returns what to write to a file that is to hold `content`.
    #[must_use]
    pub fn seal<'a>(&self, content: &'a [u8]) -> Cow<'a, [u8]> {
        if !self.is_on() {
            return content.into();
        }
        let (mut file, cipher) = self.begin_file();
        file.extend_from_slice(content);
        cipher.apply(0, &mut file[HEADER_BYTES..]);
        file.into()
    }

    /// Opens a file, encrypted or not, to read its content.
    pub fn open(&self, path: &Path) -> io::Result<impl Read + use<>> {
        let (mut file, mut cipher) = (File::open(path)?, Cipher::default());
        if self.is_on() {
            cipher = self.cipher_of(&read_head(&file, HEADER_BYTES)?)?;
            file.seek(SeekFrom::Start(cipher.header_bytes()))?;
        }
        Ok(Reader { file, cipher, offset: 0 })
    }

    /// Returns the content of a file, encrypted or not.
    pub fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let mut content = Vec::new();
        self.open(path)?.read_to_end(&mut content)?;
        Ok(content)
    }

    /// Encrypts the file at `path` unless it is encrypted. After a crash, it is in either state.
    pub fn encrypt_file(&self, path: &Path) -> io::Result<()> {
        self.encrypt_with_header(path, HEADER_BYTES)
    }

    /// Like [`Self::encrypt_file`], but pads the header to `header_bytes`.
    pub(crate) fn encrypt_with_header(&self, path: &Path, header_bytes: usize) -> io::Result<()> {
        let mut file = File::open(path)?;
        if !self.is_on() || is_encrypted(&read_head(&file, HEADER_BYTES)?) {
            return Ok(());
        }
        file.rewind()?;
        let (mut header, cipher) = self.begin_file();
        header.resize(header_bytes, 0);
        replace_file(path, |new| {
            new.write_all(&header)?;
            let encrypted = Reader { file, cipher, offset: 0 };
            io::copy(&mut io::BufReader::with_capacity(1 << 20, encrypted), new).map(drop)
        })
    }
}

struct Reader {
    file: File,
    cipher: Cipher,
    offset: u64,
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read(buffer)?;
        self.cipher.apply(self.offset, &mut buffer[..read]);
        self.offset += read as u64;
        Ok(read)
    }
}

/// Reads the next `bytes` of `file`, or fewer at its end.
pub(crate) fn read_head(file: impl Read, bytes: usize) -> io::Result<Vec<u8>> {
    let mut head = Vec::with_capacity(bytes);
    file.take(bytes as u64).read_to_end(&mut head)?;
    Ok(head)
}

/// Durably replaces the file at `path`. After a crash, it has the old or the new content.
fn replace_file(path: &Path, write: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
    let temporary = path.with_added_extension("new");
    let _ = std::fs::remove_file(&temporary);
    let mut file = File::create_new(&temporary)?;
    let written = write(&mut file).and_then(|()| file.sync_all());
    written.inspect_err(|_| _ = std::fs::remove_file(&temporary))?;
    std::fs::rename(&temporary, path)?;
    sync_parent(path)
}

fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.with_file_name("."))?.sync_all()
}

fn damaged(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

#[cfg(test)]
pub(crate) mod tests;
