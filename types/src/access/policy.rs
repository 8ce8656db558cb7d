//! What a role allows. Every decision about permissions is made by [`Role::allows`].
use super::Limits;
use crate::key::{Key, KeyRange};
use serde::{Deserialize, Serialize};

/// What may be done with keys. Each level includes those before it, because a conditional write
/// reveals a value as well as a read does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Level {
    Read,
    Write,
    /// List and resolve locks, and keep keys together in one Region.
    Admin,
}

/// What may be done with the cluster. Each level includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ClusterLevel {
    #[default]
    None,
    /// See figures that contain no keys.
    Monitor,
    /// Everything, with every key.
    Admin,
}

/// Permission for all keys with a prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// A stored key, so it includes the key space.
    pub prefix: Key,
    pub level: Level,
}

/// A set of permissions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    pub cluster: ClusterLevel,
    pub grants: Vec<Grant>,
    pub limits: Limits,
}

/// The permission that an action requires.
#[derive(Clone, Copy, Debug)]
pub enum Need<'a> {
    /// For a stored key, or for all keys that start with it.
    Key(Level, &'a [u8]),
    /// One grant must cover the whole range.
    Range(Level, &'a KeyRange),
    /// For at least one key.
    AnyKey(Level),
    Cluster(ClusterLevel),
}

impl Role {
    /// Returns whether this role meets `need`.
    #[must_use]
    pub fn allows(&self, need: Need<'_>) -> bool {
        let prefixes = |level| {
            self.grants.iter().filter(move |grant| grant.level >= level).map(|grant| &grant.prefix)
        };
        match need {
            _ if self.cluster == ClusterLevel::Admin => true,
            Need::Key(level, key) => prefixes(level).any(|prefix| key.starts_with(prefix)),
            Need::Range(level, range) => prefixes(level).any(|prefix| {
                range.start.starts_with(prefix) && KeyRange::prefix(prefix).covers(range)
            }),
            Need::AnyKey(level) => prefixes(level).next().is_some(),
            Need::Cluster(level) => self.cluster >= level,
        }
    }
}
