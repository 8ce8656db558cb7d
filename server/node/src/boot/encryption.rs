//! Unlocks a node's data directories before anything else touches them. `keeper.rs` takes over then.
use super::{BootConfig, BootError};
use crate::{files, keys};
use std::path::{Path, PathBuf};
use troupe_actors::runtime::env::Clock;
use troupe_actors::runtime::real_env::SystemClock;
use troupe_actors::transport::tls::authority;
use troupe_storage::encryption::{Encryption, KEYS_FILE, KeyError, KeySource, is_encrypted};
use troupe_types::pd::access::Authority;

mod keeper;

pub(super) use keeper::{Keeper, Report};

impl BootConfig {
    /// Fills [`BootConfig::keys`], unless that is done. Changes nothing unless the master key fits
    /// every directory that has keys; the others then get theirs.
    pub(super) fn unlock(mut self) -> Result<Self, BootError> {
        if !self.keys.is_empty() {
            return Ok(self);
        }
        let folders = &self.config.node.data;
        let source = keys::source(&self.config.encryption);
        let masters = source.as_ref().map(KeySource::read).transpose()?;
        let unlock = |folder: &PathBuf| Encryption::unlock(folder, masters.as_ref());
        self.keys = folders.iter().map(unlock).collect::<Result<_, _>>()?;
        let Some((source, masters)) = source.zip(masters) else { return Ok(self) };
        if !self.keys.iter().all(Encryption::is_on) {
            source.confirm(&masters)?;
        }
        // Unlocking looks only at the manifest, which may be lost as well.
        let has_lost_keys = |(folder, keys): &(&PathBuf, &Encryption)| {
            !keys.is_on() && keys.usage(folder).earlier_key_bytes > 0
        };
        if let Some((folder, _)) = folders.iter().zip(&self.keys).find(has_lost_keys) {
            return Err(KeyError::Lost(folder.join(KEYS_FILE)).into());
        }
        for (folder, keys) in folders.iter().zip(&mut self.keys).filter(|(_, it)| !it.is_on()) {
            files::create_folder(folder)
                .map_err(|source| BootError::Folder { folder: folder.clone(), source })?;
            *keys = Encryption::create(folder, &masters, SystemClock.unix())?;
            tracing::info!(folder = %folder.display(), "turned encryption on");
        }
        self.authority = self.protect_authority()?.or(self.authority);
        Ok(self)
    }

    /// Encrypts and reads a `ca.key` in the first data directory. One that lies elsewhere may be an
    /// administrator's, and is left alone.
    fn protect_authority(&self) -> Result<Option<Authority>, BootError> {
        let Some(certs) = self.config.node.certs.as_ref().map(Path::new) else { return Ok(None) };
        let (data, keys) = (&self.config.node.data[0], &self.keys[0]);
        let path = match (certs.join("ca.key").canonicalize(), data.canonicalize()) {
            (Ok(key), Ok(data)) if key.starts_with(&data) => key,
            _ => return Ok(None),
        };
        if let Err(error) = keys.encrypt_file(&path) {
            tracing::warn!(%error, path = %path.display(), "cannot encrypt the authority's key");
        }
        let read = || {
            let key = String::from_utf8(keys.read(&path)?).unwrap_or_default();
            let found = authority::find(&std::fs::read_to_string(certs.join("ca.crt"))?, &key);
            found.ok_or_else(|| {
                std::io::Error::other("it is not the key of a certificate in ca.crt")
            })
        };
        read().map(Some).map_err(|source| BootError::Folder { folder: path.clone(), source })
    }
}

/// Returns whether the small file at `path` can be read only once its directory is unlocked.
pub(super) fn is_locked(path: &Path) -> bool {
    std::fs::read(path).is_ok_and(|file| is_encrypted(&file))
}
