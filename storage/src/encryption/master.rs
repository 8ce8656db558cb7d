//! Master keys, and where they come from.
use super::{KeyError, read_head, sync_parent};
use base64::prelude::{BASE64_STANDARD, Engine};
use ring::aead::{AES_256_GCM, LessSafeKey, UnboundKey};
use rustix::process::{Pid, Signal, kill_process_group};
use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

/// Ends the reading of a source that is not a list of keys, such as `/dev/urandom`.
const MAX_TEXT_BYTES: usize = 64 << 10;
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);

/// Supplies master keys as text, one on each line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeySource {
    File(PathBuf),
    /// A shell command that prints the keys.
    Command(String),
}

impl KeySource {
    /// Fetches the keys. Blocks for up to 30 seconds while a command runs.
    pub fn read(&self) -> Result<MasterKeys, KeyError> {
        let text = match self {
            Self::File(path) => File::open(path)
                .and_then(|file| read_head(file, MAX_TEXT_BYTES))
                .map_err(|error| error.to_string()),
            Self::Command(command) => run(command, COMMAND_TIMEOUT),
        };
        let keys = text.and_then(|text| MasterKeys::parse(&String::from_utf8_lossy(&text)));
        keys.map_err(|why| self.failure(&why))
    }

    /// Checks that the first of `keys` can be fetched again, also after a power failure. Call it
    /// before a directory starts to depend on that key.
    pub fn confirm(&self, keys: &MasterKeys) -> Result<(), KeyError> {
        if let Self::File(path) = self
            && let Ok(path) = path.canonicalize()
        {
            // A read-only or virtual file system refuses this, and has nothing to write.
            let _ = File::open(&path).and_then(|file| file.sync_all());
            let _ = sync_parent(&path);
        }
        match self.read()?.find(keys.first().id) {
            Some(_) => Ok(()),
            None => Err(self.failure("gives a different key each time")),
        }
    }

    fn failure(&self, why: &str) -> KeyError {
        KeyError::Source(match self {
            Self::File(path) => format!("{}: {why}", path.display()),
            Self::Command(_) => format!("its command: {why}"),
        })
    }
}

/// Returns what `command` prints. Its error messages go to this process's own.
pub(super) fn run(command: &str, timeout: Duration) -> Result<Vec<u8>, String> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", command]).stdin(Stdio::null()).stdout(Stdio::piped()).process_group(0);
    let mut child = shell.spawn().map_err(|error| format!("cannot start: {error}"))?;
    let (group, (done, result)) = (Pid::from_child(&child), std::sync::mpsc::channel());
    let waiting = std::thread::Builder::new().name("master-key".to_owned()).spawn(move || {
        let text = child.stdout.take().map_or(Ok(Vec::new()), |it| read_head(it, MAX_TEXT_BYTES));
        let _ = done.send(child.wait().and_then(|status| Ok((status, text?))));
    });
    match waiting.map(|_| result.recv_timeout(timeout)) {
        Ok(Ok(Ok((status, text)))) if status.success() => Ok(text),
        Ok(Ok(Ok((status, _)))) => Err(format!("ended with {status}")),
        Ok(Ok(Err(error))) | Err(error) => Err(error.to_string()),
        Ok(Err(_)) => {
            let _ = kill_process_group(group, Signal::KILL);
            Err(format!("did not finish within {} s", timeout.as_secs()))
        }
    }
}

/// Identifies a master key without revealing it: the start of its SHA-256 hash.
pub(super) type MasterId = [u8; 8];

pub(super) struct MasterKey {
    pub(super) id: MasterId,
    pub(super) key: LessSafeKey,
}

/// The master key to use, followed by earlier ones that a directory may still be under.
pub struct MasterKeys(Vec<MasterKey>);

impl MasterKeys {
    /// Parses keys of 32 bytes in hexadecimal or Base64. Skips empty lines and `#` comments.
    ///
    /// # Errors
    /// Fails if there is no key, or a line is not one. The message does not quote it.
    pub fn parse(text: &str) -> Result<Self, String> {
        let parse = |(line, number): (&str, usize)| {
            let bytes = hex::decode(line).ok().or_else(|| BASE64_STANDARD.decode(line).ok());
            let bytes = bytes.unwrap_or_default();
            let key = UnboundKey::new(&AES_256_GCM, &bytes).map_err(|_| {
                format!("line {number} is not 32 bytes in hexadecimal or Base64; `openssl rand -hex 32` makes a key")
            })?;
            let hash = ring::digest::digest(&ring::digest::SHA256, &bytes);
            Ok(MasterKey {
                id: std::array::from_fn(|at| hash.as_ref()[at]),
                key: LessSafeKey::new(key),
            })
        };
        // Files that are joined for a rotation may each start with a byte order mark.
        let lines = text.lines().map(|line| line.trim_start_matches('\u{feff}').trim()).zip(1..);
        let lines = lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#'));
        let keys = lines.map(parse).collect::<Result<Vec<_>, String>>()?;
        if keys.is_empty() { Err("found no key".to_owned()) } else { Ok(Self(keys)) }
    }

    pub(super) fn first(&self) -> &MasterKey {
        &self.0[0]
    }

    pub(super) fn find(&self, id: MasterId) -> Option<&MasterKey> {
        self.0.iter().find(|key| key.id == id)
    }

    /// Returns the keys' ids, in order.
    #[must_use]
    pub fn ids(&self) -> Vec<String> {
        self.0.iter().map(|key| hex::encode(key.id)).collect()
    }
}
