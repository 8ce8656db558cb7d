//! Parameters that several resources share.
use crate::json::bytes::{ENCODINGS, KEY_ENCODINGS};
use crate::operation::{Param, ParamType, header_like, query};

pub(super) const ENC: Param = query(
    "enc",
    ParamType::Choice(ENCODINGS),
    "Encoding of keys and values in the reply. Default: auto.",
);
/// The encoding of a key in the path.
pub(super) const KENC: Param = query(
    "kenc",
    ParamType::Choice(KEY_ENCODINGS),
    "Encoding of the key, if not percent-encoded UTF-8.",
);
/// The encoding of keys in the query.
pub(super) const QUERY_KENC: Param =
    query("kenc", ParamType::Choice(KEY_ENCODINGS), "Encoding of the keys, if not UTF-8.");

pub(super) const MAX_STALENESS: Param = query(
    crate::gate::call::MAX_STALENESS,
    ParamType::Duration,
    "With `consistency=stale`: how old the data may be, e.g. `5s`. `at` and the cursor of a snapshot override it. The header Kv-Staleness-Ms gives the age.",
);

pub(super) const PREFIX: Param = query("prefix", ParamType::Text, "Only keys with this prefix.");
pub(super) const START: Param = query("start", ParamType::Text, "Start of the range, inclusive.");
pub(super) const END: Param = query("end", ParamType::Text, "End of the range, exclusive.");

/// Matches an idempotency key, optionally quoted.
const IDEMPOTENCY_KEY_PATTERN: &str = r#"^("[!#-~]{1,255}"|[!#-~]{1,255})$"#;
/// Listed by the operations that deduplicate retries.
pub(super) const IDEMPOTENCY: Param = header_like(
    "Idempotency-Key",
    IDEMPOTENCY_KEY_PATTERN,
    "Makes the request take effect only once, even if it is retried with the same key within 24 hours.",
);
pub(super) const SPACE: Param = query(
    "space",
    ParamType::Choice(crate::services::space::Space::NAMES),
    "Whether the keys are transactional or raw. Default: kv. `raw` needs `cluster.raw-history`.",
);
pub(super) const KEYS_ONLY: Param =
    query("keys_only", ParamType::Switch, "Return keys without values.");
