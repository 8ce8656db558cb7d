//! The error type of CLI commands.
use crate::exit::Exit;
use crate::problem::Problem;
use std::io::Write;
use std::process::ExitCode;
use troupe_config::ConfigError;
use troupe_types::error::DataError;

/// An error from a CLI command. [`CliError::exit`] maps it to an exit code.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// The arguments are invalid or conflict with each other.
    #[error("{0}")]
    Usage(String),
    /// The server returned a problem.
    #[error("{0}")]
    Problem(Box<Problem>),
    /// The connection could not be established, or was lost.
    #[error("{what}: {reason}")]
    Transport {
        /// The operation that failed.
        what: String,
        /// The underlying cause.
        reason: String,
        /// Whether the request may have taken effect.
        outcome_unknown: bool,
    },
    /// The server's response does not conform to the API.
    #[error("cannot parse the server's reply: {0}")]
    BadResponse(String),
    /// A compare-and-swap condition did not hold; nothing was written.
    #[error("{0}")]
    ComparisonFailed(String),
    /// A transaction's conditions did not hold, so its `else` steps ran.
    #[error("the conditions did not hold, so the `else` steps ran")]
    ElseDone,
    /// Only part of the operation succeeded.
    #[error("{0}")]
    Partial(String),
    /// Stored data is wrong.
    #[error("{0}")]
    Corrupt(String),
    /// The operation timed out.
    #[error("{0}")]
    TimedOut(String),
    /// The operation is still in progress, or its outcome is unknown.
    #[error("{0}")]
    Undecided(String),
    /// The requested object does not exist.
    #[error("{0}")]
    NotFound(String),
    /// An operation on a file, pipe or process failed.
    #[error("{what}: {source}")]
    Io {
        /// The operation that failed.
        what: String,
        #[source]
        source: std::io::Error,
    },
    #[error("{0}")]
    Config(#[from] ConfigError),
    /// Any other failure. Details may already have been printed to stderr.
    #[error("{0}")]
    Failed(String),
    /// A signal stopped the command.
    #[error("stopped by a signal")]
    Signal(Exit),
    /// The reader closed stdout, as `head` does.
    #[error("the output pipe was closed")]
    NoReader,
}

impl<E: DataError<Self>> From<E> for CliError {
    fn from(error: E) -> Self {
        Self::Corrupt(error.describe())
    }
}

impl CliError {
    /// Wraps an I/O error with a description of the failed operation.
    pub fn io(what: impl Into<String>, source: std::io::Error) -> Self {
        Self::Io { what: what.into(), source }
    }

    /// Returns the exit code for this error.
    #[must_use]
    pub fn exit(&self) -> Exit {
        match self {
            Self::Usage(_) => Exit::Usage,
            Self::Problem(problem) if problem.outcome.as_deref() == Some("unknown") => {
                Exit::OutcomeUnknown
            }
            Self::Problem(problem) => Exit::of_problem(&problem.code, problem.status),
            Self::Transport { outcome_unknown: true, .. } => Exit::OutcomeUnknown,
            Self::Transport { outcome_unknown: false, .. } | Self::TimedOut(_) => Exit::Unavailable,
            Self::Undecided(_) => Exit::OutcomeUnknown,
            Self::ComparisonFailed(_) => Exit::Conflict,
            Self::ElseDone => Exit::ElseDone,
            Self::Partial(_) => Exit::Partial,
            Self::NotFound(_) => Exit::NotFound,
            Self::Io { .. } | Self::Corrupt(_) => Exit::InputOutput,
            Self::Config(_) => Exit::Config,
            Self::BadResponse(_) | Self::Failed(_) => Exit::Failed,
            Self::Signal(exit) => *exit,
            Self::NoReader => Exit::Ok,
        }
    }

    /// Prints the error to stderr, prefixed with `program`, and returns the exit code.
    pub fn report(&self, program: &str) -> ExitCode {
        if !matches!(self, Self::NoReader) {
            // The exit code must not depend on whether stderr can be written.
            let _ = writeln!(std::io::stderr(), "{program}: {self}");
        }
        self.exit().into()
    }
}
