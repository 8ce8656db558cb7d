//! Secondary indexes.
use super::bytes::{BytesIn, BytesOut, Enc};
use super::reply::user_part;
use serde::{Deserialize, Serialize};
use troupe_coprocessor::index::field_name;
use troupe_types::pd::indexes::{Index, IndexState};
use utoipa::ToSchema;

/// The definition of an index.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct IndexBody {
    /// The index covers the keys of `/v1/kv` with this prefix.
    pub prefix: BytesIn,
    /// The fields to index, in order, e.g. `json.user.age`.
    #[schema(min_items = 1, max_items = 4)]
    pub fields: Vec<String>,
}

/// Queries use an index only while it is `ready`.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum IndexStateOut {
    Building,
    Ready,
    Dropping,
}

/// An index.
#[derive(Debug, Serialize, ToSchema)]
pub struct IndexOut {
    pub name: String,
    pub prefix: BytesOut,
    pub fields: Vec<String>,
    pub state: IndexStateOut,
    /// While `building`: the number of documents indexed so far.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows: Option<u64>,
}

impl IndexOut {
    /// Describes `index`, with its prefix in the encoding `enc`.
    #[must_use]
    pub fn new(index: Index, enc: Enc) -> Self {
        let (state, rows) = match index.state {
            IndexState::DeleteOnly | IndexState::WriteOnly => (IndexStateOut::Building, Some(0)),
            IndexState::Filling { rows, .. } => (IndexStateOut::Building, Some(rows)),
            IndexState::Ready { .. } => (IndexStateOut::Ready, None),
            IndexState::Retiring | IndexState::Abandoned | IndexState::Clearing { .. } => {
                (IndexStateOut::Dropping, None)
            }
        };
        Self {
            name: index.definition.name,
            prefix: BytesOut::key(user_part(&index.definition.prefix), enc.or_auto()),
            fields: index.definition.fields.iter().map(|path| field_name(path)).collect(),
            state,
            rows,
        }
    }
}

/// Indexes, oldest first.
#[derive(Debug, Serialize, ToSchema)]
pub struct IndexesOut {
    pub items: Vec<IndexOut>,
}
