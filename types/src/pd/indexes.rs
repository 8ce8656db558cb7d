//! The catalog of secondary indexes. ADR 21 explains the states.
use crate::ids::Timestamp;
use crate::key::{COORDINATOR_KEYSPACE, Key, KeyRange, PREFIX_LEN, txn_key};
use serde::{Deserialize, Serialize};

/// Maximum number of indexes, including those that are being dropped. Every node polls the whole list.
pub const MAX_INDEXES: usize = 64;
/// Maximum size of an index's name, prefix and fields together.
pub const MAX_DEFINITION_BYTES: usize = 1 << 10;
/// Ends the stored name of a unique index, because the format of a definition is frozen. No user can
/// choose such a name, so an older build refuses to restore the index instead of losing the constraint.
const UNIQUE_MARK: &str = " (unique)";

/// Returns whether the stored `key` is that of an index entry or a claim.
#[must_use]
pub fn is_entry(key: &[u8]) -> bool {
    key.get(PREFIX_LEN..).is_some_and(|name| name.starts_with(b"index/"))
        && key.starts_with(&txn_key(COORDINATOR_KEYSPACE, b""))
}

/// Returns whether the stored `key` is that of a claim: the row that names the owner of a unique value.
#[must_use]
pub fn is_claim(key: &[u8]) -> bool {
    is_entry(key)
        && key[PREFIX_LEN + "index/".len()..].iter().find(|it| !it.is_ascii_digit()) == Some(&b'.')
}

/// Returns the range of the claims and entries of the index `id`.
#[must_use]
pub fn rows_of(id: u64) -> KeyRange {
    let [start, end] =
        ['.', '0'].map(|it| txn_key(COORDINATOR_KEYSPACE, format!("index/{id}{it}").as_bytes()));
    KeyRange::new(start, end)
}

/// The member names that lead to a field: `json.user.age` is `["user", "age"]`.
pub type FieldPath = Vec<String>;

/// What an administrator declares.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexDefinition {
    /// Also tells whether the index is unique. Users know it by [`IndexDefinition::plain_name`].
    pub name: String,
    /// The prefix of the documents' stored keys.
    pub prefix: Key,
    pub fields: Vec<FieldPath>,
}

impl IndexDefinition {
    /// Returns this definition for an index in which no two documents may have the same value.
    #[must_use]
    pub fn into_unique(self) -> Self {
        Self { name: format!("{}{UNIQUE_MARK}", self.plain_name()), ..self }
    }

    /// Returns whether no two documents may have the same value.
    #[must_use]
    pub fn is_unique(&self) -> bool {
        self.name.ends_with(UNIQUE_MARK)
    }

    /// Returns the name that the administrator chose.
    #[must_use]
    pub fn plain_name(&self) -> &str {
        self.name.strip_suffix(UNIQUE_MARK).unwrap_or(&self.name)
    }
}

/// Two documents that keep a unique index from being built.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Duplicate {
    /// The indexed fields as JSON, separated by commas. Long ones are shortened.
    pub value: String,
    pub keys: [Key; 2],
}

/// The stages in the life of an index, in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexState {
    /// Commits delete outdated entries, but add none.
    DeleteOnly,
    /// Commits keep entries up to date, from here until `Abandoned`.
    WriteOnly,
    /// All documents before `next` have an entry. `rows` counts them.
    Filling { next: Key, rows: u64 },
    /// Queries at `since` or later may use the index.
    Ready { since: Timestamp },
    /// Dropped, but some nodes may still read it.
    Retiring,
    /// Some nodes may still write it.
    Abandoned,
    /// All entries before `next` have been deleted.
    Clearing { next: Key },
    /// Only the record of a failed build. It has no entries, and stays until its name is dropped or reused.
    Failed(Box<Duplicate>),
    /// Before `DeleteOnly`, for an index in a strict home: its range is moving inside the border.
    Placing,
}

/// What a commit does to the entries of an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Upkeep {
    None,
    Delete,
    DeleteAndPut,
}

impl IndexState {
    /// Returns what commits must do in this state.
    #[must_use]
    pub fn upkeep(&self) -> Upkeep {
        match self {
            Self::DeleteOnly => Upkeep::Delete,
            Self::WriteOnly | Self::Filling { .. } | Self::Ready { .. } | Self::Retiring => {
                Upkeep::DeleteAndPut
            }
            Self::Placing | Self::Abandoned | Self::Clearing { .. } | Self::Failed(_) => {
                Upkeep::None
            }
        }
    }

    /// Returns the state that a drop leads to. Commits must not begin to write an index that is not placed.
    #[must_use]
    pub fn when_dropped(&self) -> Self {
        if *self == Self::Placing { Self::Abandoned } else { Self::Retiring }
    }

    /// Returns whether the index has been dropped or has failed, which frees its name.
    #[must_use]
    pub fn is_dropped(&self) -> bool {
        matches!(self, Self::Retiring | Self::Abandoned | Self::Clearing { .. } | Self::Failed(_))
    }
}

/// An index as PD records it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Index {
    /// Never reused.
    pub id: u64,
    pub definition: IndexDefinition,
    pub state: IndexState,
}

impl Index {
    /// Returns the range of the indexed documents.
    #[must_use]
    pub fn documents(&self) -> KeyRange {
        KeyRange::prefix(&self.definition.prefix)
    }

    /// Returns the range of the entries. Its start is a prefix of them all.
    #[must_use]
    pub fn entries(&self) -> KeyRange {
        KeyRange::prefix(&txn_key(COORDINATOR_KEYSPACE, format!("index/{}/", self.id).as_bytes()))
    }

    /// Returns the range of the claims, which ends where the entries start. Its start is a prefix of them all.
    #[must_use]
    pub fn claims(&self) -> KeyRange {
        KeyRange::prefix(&txn_key(COORDINATOR_KEYSPACE, format!("index/{}.", self.id).as_bytes()))
    }

    /// Returns whether commits must keep the claims of this index up to date.
    #[must_use]
    pub fn has_claims(&self) -> bool {
        self.definition.is_unique() && !self.state.is_dropped()
    }

    /// Returns whether this is the record of a failed build of the index called `name`.
    #[must_use]
    pub fn is_failure_of(&self, name: &str) -> bool {
        matches!(self.state, IndexState::Failed(_)) && self.definition.plain_name() == name
    }
}

/// All indexes of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    /// In the order of their creation.
    pub indexes: Vec<Index>,
    /// A transaction that follows this catalog must commit after this timestamp.
    pub floor: Timestamp,
}

impl Catalog {
    /// Returns the index called `name`, unless it has been dropped.
    #[must_use]
    pub fn named(&self, name: &str) -> Option<&Index> {
        self.indexes.iter().find(|it| it.definition.plain_name() == name && !it.state.is_dropped())
    }
}

/// A change to the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CatalogChange {
    /// Does nothing if an index with the same definition exists.
    Create(IndexDefinition),
    /// Does nothing if the index has already been dropped.
    Drop { id: u64 },
    /// Moves an index on, or removes it, provided that it is still in the state `from`. Raises the floor to `at`.
    /// An index that fails is dropped, and its record gets a new id.
    Advance { id: u64, from: IndexState, to: Option<IndexState>, at: Timestamp },
}
