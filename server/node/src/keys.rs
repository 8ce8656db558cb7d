//! Finds the master key, for a node and for the commands that read its files.
use std::path::{Path, PathBuf};
use troupe_config::{ConfigError, EncryptionConfig, Finding, Layers};
use troupe_storage::encryption::{Encryption, KeyError, KeySource, is_encrypted};
use troupe_terminal::CliError;
use troupe_terminal::settings::file_and_environment;

/// Ends a message about keys.
pub(crate) const SEE_MANUAL: &str = "See docs/operating/encryption.md#a-key-is-missing-or-wrong";

/// Returns where master keys come from, or `None` if encryption is off.
#[must_use]
pub fn source(config: &EncryptionConfig) -> Option<KeySource> {
    let file = config.master_key_file.as_ref().map(|path| KeySource::File(path.into()));
    file.or_else(|| config.master_key_command.clone().map(KeySource::Command))
}

/// Returns the keys of the data directory `folder`, without changing it. If it is encrypted, the
/// master key comes from the settings in the environment, or in the file that `TROUPE_CONFIG` names.
pub fn unlock(folder: &Path) -> Result<Encryption, CliError> {
    let mut layers = Layers::new();
    if Encryption::is_used_in(folder) {
        let file = std::env::var_os("TROUPE_CONFIG").map(PathBuf::from);
        file_and_environment(&mut layers, file.as_deref(), std::env::vars())?;
    }
    let masters = source(&layers.load()?.config.encryption).map(|it| it.read()).transpose();
    masters.and_then(|masters| Encryption::unlock(folder, masters.as_ref())).map_err(|error| {
        let advice = match error {
            KeyError::Lost(_) | KeyError::InUse(_) | KeyError::Io { .. } => {
                return CliError::Corrupt(format!("{error}. {SEE_MANUAL}"));
            }
            KeyError::NoMasterKey(_) => {
                "; set TROUPE_CONFIG to the node's configuration file, or TROUPE__ENCRYPTION__MASTER_KEY_FILE"
            }
            KeyError::Source(_) | KeyError::WrongMasterKey { .. } => "",
        };
        let problem = format!("{error}{advice}. {SEE_MANUAL}");
        ConfigError::Invalid(vec![Finding { key: "encryption", problem }]).into()
    })
}

/// Returns the content of the file at `path`, whose bytes are `file`. If it is encrypted, it must
/// still be within its data directory.
pub fn decrypt(path: &Path, mut file: Vec<u8>) -> Result<Vec<u8>, CliError> {
    if !is_encrypted(&file) {
        return Ok(file);
    }
    let unreadable = |source| CliError::io(format!("cannot read {}", path.display()), source);
    let absolute = path.canonicalize().map_err(unreadable)?;
    let Some(folder) = absolute.ancestors().find(|it| Encryption::is_used_in(it)) else {
        return Err(CliError::Usage(format!(
            "{} is encrypted, and can be read only within its node's data directory",
            path.display()
        )));
    };
    let cipher = unlock(folder)?.cipher_of(&file).map_err(unreadable)?;
    file.drain(..cipher.header_bytes() as usize);
    cipher.apply(0, &mut file);
    Ok(file)
}
