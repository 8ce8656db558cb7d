//! Bodies that change and test the fields of documents. Operands stay text, to keep their digits.
use super::json_text;
use super::when::WallTime;
use crate::bytes::{BytesIn, BytesOut};
use crate::reply::Decimal;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// A `MergePatch`, or an array of `PatchOpIn`, which take effect in order, and all or not at all.
// With any narrower schema, a client from openapi-python-client cannot omit the body to set only `ttl`.
#[derive(ToSchema)]
pub struct PatchBody(pub serde_json::Value);

/// A JSON Merge Patch (RFC 7396): the fields to set. `null` removes a field.
#[derive(ToSchema)]
pub struct MergePatch(pub BTreeMap<String, serde_json::Value>);

/// An operation of JSON Patch (RFC 6902), `increment` or `merge`. A `test` needs `value`, `exists` or
/// another comparison; all that it has must hold.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PatchOpIn {
    /// `add`, `remove`, `replace`, `move`, `copy`, `test`, `increment` or `merge`.
    #[schema(pattern = "^(add|remove|replace|move|copy|test|increment|merge)$")]
    pub op: String,
    /// A JSON Pointer (RFC 6901), e.g. `/sizes/0`.
    pub path: String,
    /// For `move` and `copy`: the path of the source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The value to store or to expect, the number to add, or the object to merge.
    #[serde(default, with = "json_text", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = serde_json::Value)]
    pub value: Option<String>,
    /// For `increment`: the number that a missing field counts as. If omitted, the field must exist.
    #[serde(default, with = "json_text", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = serde_json::Value)]
    pub default: Option<String>,
    /// Equal to; the same as `value`.
    #[serde(default, with = "json_text", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = serde_json::Value)]
    pub eq: Option<String>,
    /// Not equal to. Also holds if the field is missing.
    #[serde(default, with = "json_text", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = serde_json::Value)]
    pub ne: Option<String>,
    /// Less than this number or string.
    #[serde(default, with = "json_text", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = serde_json::Value)]
    pub lt: Option<String>,
    /// Less than or equal to.
    #[serde(default, with = "json_text", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = serde_json::Value)]
    pub le: Option<String>,
    /// Greater than.
    #[serde(default, with = "json_text", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = serde_json::Value)]
    pub gt: Option<String>,
    /// Greater than or equal to.
    #[serde(default, with = "json_text", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = serde_json::Value)]
    pub ge: Option<String>,
    /// True if the field must exist, false if it must not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exists: Option<bool>,
}

/// Comparisons on a field, all of which must hold.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FieldIs {
    /// A JSON Pointer (RFC 6901), e.g. `/sizes/0`.
    pub path: String,
    /// Equal to.
    #[serde(default, with = "json_text", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = serde_json::Value)]
    pub eq: Option<String>,
    /// Not equal to. Also holds if the field is missing.
    #[serde(default, with = "json_text", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = serde_json::Value)]
    pub ne: Option<String>,
    /// Less than this number or string.
    #[serde(default, with = "json_text", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = serde_json::Value)]
    pub lt: Option<String>,
    /// Less than or equal to.
    #[serde(default, with = "json_text", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = serde_json::Value)]
    pub le: Option<String>,
    /// Greater than.
    #[serde(default, with = "json_text", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = serde_json::Value)]
    pub gt: Option<String>,
    /// Greater than or equal to.
    #[serde(default, with = "json_text", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = serde_json::Value)]
    pub ge: Option<String>,
    /// True if the field must exist, false if it must not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exists: Option<bool>,
}

/// Changes fields of a JSON document, and keeps its time to live. Requires `ops`, `merge` or both.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PatchStep {
    pub key: BytesIn,
    /// Operations, in order. Each counts as a step. If a `test` fails, so does the step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ops: Option<Vec<PatchOpIn>>,
    /// Fields to set after `ops`.
    #[serde(default, with = "json_text", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = MergePatch)]
    pub merge: Option<String>,
    /// Treat a missing key as `{}`.
    #[serde(default)]
    pub create: bool,
    /// Do not return the new document.
    #[serde(default)]
    pub keys_only: bool,
    /// Id of a lease. The row is deleted when it expires or is revoked. If omitted, the row is
    /// detached from any lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<String>,
}

/// A key whose fields or time to live were changed.
#[derive(Debug, Serialize, ToSchema)]
pub struct KvPatched {
    pub key: BytesOut,
    /// The new document; absent with `keys_only`, or if only the time to live was set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<BytesOut>,
    /// Commit timestamp: the key's new version.
    #[schema(value_type = String, example = "455930112233472001")]
    pub version: Decimal,
    /// Date and time of `version`.
    #[schema(value_type = String, format = DateTime)]
    pub committed_at: WallTime,
}
