//! Configuration errors.
use std::fmt;
use std::path::PathBuf;

/// An error from loading or validating a configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// The file is not valid TOML.
    #[error("{path}:{line}: {message}")]
    Syntax {
        path: String,
        /// Line number, starting at 1.
        line: usize,
        message: String,
    },
    /// Every unknown key in one layer.
    #[error("{}", lines(.0))]
    UnknownKeys(Vec<UnknownKey>),
    /// A value has the wrong type or unit.
    #[error("{origin}: {key}: {message}")]
    BadValue {
        /// Where the value was set: a file and line, a variable, or a flag.
        origin: String,
        key: String,
        message: String,
    },
    /// Every validation rule that failed.
    #[error("{}", lines(.0))]
    Invalid(Vec<Finding>),
}

/// A key that does not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownKey {
    /// Where the key was set: a file and line, a variable, or a flag.
    pub origin: String,
    /// The key as it was written.
    pub key: String,
    /// The most similar known key.
    pub suggestion: Option<String>,
}

impl fmt::Display for UnknownKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: unknown key `{}`", self.origin, self.key)?;
        match &self.suggestion {
            Some(known) => write!(f, "; did you mean `{known}`?"),
            None => Ok(()),
        }
    }
}

/// A value that is out of range or conflicts with another value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The key to change.
    pub key: &'static str,
    /// The requirement that the value violates, and the reason for it.
    pub problem: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.key, self.problem)
    }
}

fn lines<T: fmt::Display>(items: &[T]) -> String {
    items.iter().map(T::to_string).collect::<Vec<_>>().join("\n")
}
