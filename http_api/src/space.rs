//! The two key spaces: raw (`/v1/raw`) and transactional (`/v1/kv`).
use troupe_types::key::{raw_key, raw_range, txn_key, txn_range};
use troupe_types::{Key, KeyRange};

/// A key space. The two spaces share no keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Space {
    /// Unversioned rows.
    Raw,
    /// Versioned rows, written by transactions.
    Txn,
}

impl Space {
    /// Converts a user key to a stored key.
    #[must_use]
    pub fn key(self, user_key: &[u8]) -> Key {
        match self {
            Self::Raw => raw_key(0, user_key),
            Self::Txn => txn_key(0, user_key),
        }
    }

    /// Converts the user key range `[start, end)` to stored keys. An empty `end` is unbounded.
    #[must_use]
    pub fn range(self, start: &[u8], end: &[u8]) -> KeyRange {
        match self {
            Self::Raw => raw_range(0, start, end),
            Self::Txn => txn_range(0, start, end),
        }
    }

    /// Valid values of the `space` parameter.
    pub const NAMES: &[&str] = &["kv", "raw"];

    /// Parses the value of the `space` parameter.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "raw" => Some(Self::Raw),
            "kv" => Some(Self::Txn),
            _ => None,
        }
    }

    /// Returns the name used in messages.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Raw => "the raw space",
            Self::Txn => "the transactional space",
        }
    }
}
