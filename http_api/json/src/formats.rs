//! OpenAPI schemas for strings with a special format.
use utoipa::ToSchema;

/// A duration, e.g. `250ms`, `30s` or `5m`.
#[derive(ToSchema)]
#[schema(pattern = "^([0-9]+(ms|s|m|h|d))+$")]
pub struct Duration(pub String);

/// A timestamp (such as a `version`), an RFC 3339 time, or an age such as `-5s`.
#[derive(ToSchema)]
#[schema(pattern = "^([0-9]{1,19}|-[0-9].*|[0-9]{4}-[0-9]{2}-[0-9]{2}.*)$")]
pub struct Time(pub String);
