//! Secondary indexes.
use super::bytes::{BytesIn, BytesOut, Enc};
use super::reply::user_part;
use serde::{Deserialize, Serialize};
use troupe_types::Key;
use troupe_types::pd::indexes::{Duplicate, Index, IndexState};
use troupe_types::plain_json::field_name;
use utoipa::ToSchema;

/// The definition of an index.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct IndexBody {
    /// The index covers the keys of `/v1/kv` with this prefix.
    pub prefix: BytesIn,
    /// The fields to index, in order, e.g. `json.user.age`.
    #[schema(min_items = 1, max_items = 4)]
    pub fields: Vec<String>,
    /// Refuse a write that gives two documents the same values in all fields, unless one is null or missing.
    #[serde(default)]
    pub unique: bool,
}

/// Queries use an index only while it is `ready`.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum IndexStateOut {
    Building,
    Ready,
    Dropping,
    Failed,
}

/// Two documents with the same value.
#[derive(Debug, Serialize, ToSchema)]
pub struct DuplicateOut {
    /// The indexed fields as JSON text, separated by commas. Long ones are shortened.
    pub value: String,
    pub keys: Vec<BytesOut>,
}

/// An index.
#[derive(Debug, Serialize, ToSchema)]
pub struct IndexOut {
    pub name: String,
    pub prefix: BytesOut,
    pub fields: Vec<String>,
    /// Present only if true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unique: Option<bool>,
    pub state: IndexStateOut,
    /// While `building`: the number of documents indexed so far.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows: Option<u64>,
    /// If `failed`: what kept the unique index from being built.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duplicate: Option<DuplicateOut>,
}

impl IndexOut {
    /// Describes `index`, with its prefix and keys in the encoding `enc`.
    #[must_use]
    pub fn new(index: Index, enc: Enc) -> Self {
        let (state, rows) = match index.state {
            IndexState::Placing | IndexState::DeleteOnly | IndexState::WriteOnly => {
                (IndexStateOut::Building, Some(0))
            }
            IndexState::Filling { rows, .. } => (IndexStateOut::Building, Some(rows)),
            IndexState::Ready { .. } => (IndexStateOut::Ready, None),
            IndexState::Retiring | IndexState::Abandoned | IndexState::Clearing { .. } => {
                (IndexStateOut::Dropping, None)
            }
            IndexState::Failed(_) => (IndexStateOut::Failed, None),
        };
        let shown = |key: &Key| BytesOut::key(user_part(key), enc.or_auto());
        let duplicate = if let IndexState::Failed(duplicate) = index.state {
            let Duplicate { value, keys } = *duplicate;
            Some(DuplicateOut { value, keys: keys.iter().map(shown).collect() })
        } else {
            None
        };
        Self {
            name: index.definition.plain_name().to_owned(),
            prefix: shown(&index.definition.prefix),
            fields: index.definition.fields.iter().map(|path| field_name(path)).collect(),
            unique: index.definition.is_unique().then_some(true),
            state,
            rows,
            duplicate,
        }
    }
}

/// Indexes, oldest first.
#[derive(Debug, Serialize, ToSchema)]
pub struct IndexesOut {
    pub items: Vec<IndexOut>,
}
