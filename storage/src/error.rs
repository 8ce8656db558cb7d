//! Storage errors.
use rocksdb::ErrorKind;
use troupe_types::codec::CodecError;
use troupe_types::error::DataError;
use troupe_types::raw_value::BadRawValue;
use troupe_types::{Class, LogIndex};

/// Ends a message about a damaged data directory.
pub const SEE_DAMAGED: &str = "See docs/operating/accidents.md#a-directory-is-damaged";

/// An error from the key-value engine or the Raft log.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error("the key-value engine failed")]
    Engine(#[source] rocksdb::Error),
    /// Another process has opened the same directory.
    #[error("another process is using the database")]
    InUse,
    #[error("the Raft log failed: {}", reason(.0))]
    Log(raft_engine::Error),
    #[error("{what} failed on {path}")]
    Io {
        /// The operation that failed.
        what: &'static str,
        path: String,
        #[source]
        source: std::io::Error,
    },
    /// A memory-only read may need data that is on disk.
    #[error("the rows are not all in memory")]
    NotInMemory,
    /// The write had no effect and can be retried.
    #[error("no space left on the disk")]
    DiskFull,
    /// The entry has been truncated from the log.
    #[error("the entry was compacted; the log starts at {first}")]
    Compacted { first: LogIndex },
    /// The entry has not been appended yet.
    #[error("the log has no entry {index}")]
    Unavailable { index: LogIndex },
    #[error("cannot decode the stored {what}")]
    Corrupt {
        what: &'static str,
        #[source]
        source: CodecError,
    },
    #[error(
        "the directory has version {found}, and this build reads version {known}; {}", layout_advice(*.found)
    )]
    Layout { found: u8, known: u8 },
    /// A stored raw value has an invalid trailer. Every replica sees the same bytes.
    #[error("cannot decode a stored raw value")]
    BadValue(#[from] BadRawValue),
    /// A RocksDB background job failed.
    #[error("the key-value engine reports {errors} background errors")]
    Background {
        /// Number of errors since the engine was opened.
        errors: u64,
    },
    /// A file's checksum does not match its manifest.
    #[error("checksum of {path} is {actual:08x}, but its manifest says {expected:08x}")]
    Checksum { path: String, expected: u32, actual: u32 },
    /// Parts of the stored state contradict each other.
    #[error("stored state is inconsistent: {detail}")]
    Inconsistent { detail: String },
    /// A failure injected by a test.
    #[error("injected failure: {what}")]
    Injected { what: &'static str },
}

impl StorageError {
    /// Returns how the caller should handle this error.
    #[must_use]
    pub const fn class(&self) -> Class {
        match self {
            Self::DiskFull
            | Self::NotInMemory
            | Self::Compacted { .. }
            | Self::Unavailable { .. } => Class::Retry,
            Self::Engine(_)
            | Self::InUse
            | Self::Log(_)
            | Self::Io { .. }
            | Self::Corrupt { .. }
            | Self::Layout { .. }
            | Self::BadValue(_)
            | Self::Background { .. }
            | Self::Checksum { .. }
            | Self::Inconsistent { .. }
            | Self::Injected { .. } => Class::Fatal,
        }
    }

    /// Returns whether every replica gets this error when applying the same entry to the same
    /// state. Only such errors may be returned as the entry's result; any other aborts the process.
    #[must_use]
    pub const fn is_deterministic(&self) -> bool {
        match self {
            Self::BadValue(_) => true,
            Self::Engine(_)
            | Self::InUse
            | Self::Log(_)
            | Self::Io { .. }
            | Self::DiskFull
            | Self::NotInMemory
            | Self::Compacted { .. }
            | Self::Unavailable { .. }
            | Self::Corrupt { .. }
            | Self::Layout { .. }
            | Self::Background { .. }
            | Self::Checksum { .. }
            | Self::Inconsistent { .. }
            | Self::Injected { .. } => false,
        }
    }

    /// Classifies a RocksDB error.
    pub(crate) fn engine(source: rocksdb::Error) -> Self {
        match source.kind() {
            // The binding has no error code for a full disk, so match on the text. RocksDB resumes
            // once space is freed, but not after an exceeded quota, which requires a restart.
            ErrorKind::IOError if source.as_ref().contains("No space left on device") => {
                Self::DiskFull
            }
            // There is no code for a held lock either. Other lock file errors must not match.
            ErrorKind::IOError
                if source.as_ref().contains("While lock file")
                    && source.as_ref().contains("Resource temporarily unavailable") =>
            {
                Self::InUse
            }
            ErrorKind::Incomplete => Self::NotInMemory,
            _ => Self::Engine(source),
        }
    }

    /// Classifies a raft-engine error.
    pub(crate) fn log(source: raft_engine::Error) -> Self {
        match source {
            // Rotating to a new file did not help either.
            raft_engine::Error::TryAgain(_) => Self::DiskFull,
            raft_engine::Error::Io(error) if is_disk_full(&error) => Self::DiskFull,
            source => Self::Log(source),
        }
    }

    /// Classifies the error from a file operation.
    pub(crate) fn io(what: &'static str, path: &std::path::Path, source: std::io::Error) -> Self {
        if is_disk_full(&source) {
            return Self::DiskFull;
        }
        Self::Io { what, path: path.display().to_string(), source }
    }
}

impl<Target> DataError<Target> for StorageError {
    fn describe(&self) -> String {
        with_causes(self)
    }
}

fn layout_advice(found: u8) -> &'static str {
    match found {
        // `troupe migrate` sets the version to 0 while it works.
        0 | 1 => {
            "stop all nodes, and run `troupe migrate --data DIR` on each. See \
             docs/operating/accidents.md#a-directory-is-too-old"
        }
        _ => "start the build that wrote it",
    }
}

/// Formats a raft-engine error, avoiding the `Debug` notation it uses for I/O errors.
fn reason(error: &raft_engine::Error) -> String {
    match error {
        raft_engine::Error::Io(source) => source.to_string(),
        other => other.to_string(),
    }
}

/// Formats an error with its chain of causes, outermost first.
#[must_use]
pub fn with_causes(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

/// Returns whether `error` indicates a full disk or an exceeded quota.
#[must_use]
pub fn is_disk_full(error: &std::io::Error) -> bool {
    use std::io::ErrorKind::{QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded)
}
