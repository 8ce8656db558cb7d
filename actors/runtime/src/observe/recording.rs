//! What an actor's flight recorder held at one moment, and where that is kept.
use crate::cell::tape::Replayable;
use crate::env::Env;
use crate::registry::ActorEntry;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use troupe_types::{Generation, UnixMillis, codec};

/// A file is this line, the CRC-32C of the rest in big-endian order, and the encoded recording.
const MAGIC: &[u8] = b"troupe recording\n";

/// Why a recording was saved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// With the panic message, from which keys and values have been removed.
    Crash(String),
    /// With a reason other than a crash.
    Quarantine(String),
    Request,
}

impl Cause {
    /// Returns the name in lower case.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Crash(_) => "crash",
            Self::Quarantine(_) => "quarantine",
            Self::Request => "request",
        }
    }
}

/// An actor's last inputs.
#[derive(Clone, Serialize, Deserialize)]
pub struct Recording {
    /// The version of Troupe that made it.
    pub version: String,
    pub at: UnixMillis,
    pub actor: String,
    pub generation: Generation,
    pub cause: Cause,
    /// The time and name of each input.
    pub inputs: Vec<String>,
    /// Only replicas have a tape. It holds keys and values.
    pub tape: Option<Replayable>,
}

impl Recording {
    /// Copies what the flight recorder of `actor` holds now.
    #[must_use]
    pub fn of(env: &Env, actor: &ActorEntry, cause: Cause) -> Self {
        Self {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            at: env.clock.unix(),
            actor: actor.name.to_string(),
            generation: actor.generation(),
            cause,
            inputs: actor.recorder.lines(),
            tape: actor.recorder.replayable(),
        }
    }

    /// Returns the content of its file.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let body = codec::encode(self);
        [MAGIC, &crc32c::crc32c(&body).to_be_bytes(), &body].concat()
    }

    /// Reads the content of a file, or says what is wrong with it.
    pub fn decode(file: &[u8]) -> Result<Self, &'static str> {
        let rest = file.strip_prefix(MAGIC).ok_or("it is not a recording")?;
        let intact = rest
            .split_first_chunk()
            .filter(|(sum, body)| **sum == crc32c::crc32c(body).to_be_bytes());
        let (_, body) = intact.ok_or("it is incomplete or damaged")?;
        codec::decode(body).map_err(|_| "it was written by another version of Troupe")
    }
}

/// Keeps a node's recordings.
pub trait Archive: Send + Sync + 'static {
    /// Saves `recording` and returns its file. May block.
    fn save(&self, recording: Recording) -> std::io::Result<PathBuf>;

    /// Saves `recording` without blocking, or drops it if too many are waiting.
    fn save_later(&self, recording: Recording);
}
