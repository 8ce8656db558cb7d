//! `/v1/{kv,raw}/keys/{key}`: a single key. The body is the value; see [`crate::services::rows::unquoted`].
//!
//! Both spaces share the handler in `read`. Writes have one file per space, `raw` and `kv`.
mod kv;
mod raw;
mod read;

use super::params::{ENC, IDEMPOTENCY, KENC, MAX_STALENESS};
use crate::error::Problem;
use crate::gate::call::Call;
use crate::json::reply::{KeyWritten, RowOut};
use crate::json::txn::patch::{KvPatched, PatchBody};
use crate::json::txn::row::{KvRow, KvWritten};
use crate::operation::{
    Audience, BodyKind, Content, Operation, Param, ParamType, READ, Reply, Verb, header_like, path,
    query, schema,
};
use crate::services::rows::{new_ttl_ms, ttl_ms};
use crate::services::space::Space;
use actix_web::http::header;
use actix_web::{HttpResponse, HttpResponseBuilder, web};
use troupe_types::Code;

const KV_PATH: &str = "/v1/kv/keys/{key:.*}";
const RAW_PATH: &str = "/v1/raw/keys/{key:.*}";

const KEY: Param =
    path("key", ParamType::Text, "The key, percent-encoded UTF-8. `/` need not be encoded.");
const BARE: Param =
    query("raw", ParamType::Switch, "Return the bytes of the value instead of JSON.");
const TTL: Param = query("ttl", ParamType::Duration, "Time to live, e.g. `30s`.");
const NEW_TTL: Param = query(
    "ttl",
    ParamType::Text,
    "New time to live, measured from now, e.g. `30s`, or `none` for no expiry. Required.",
);
const NEW_LEASE: Param = query(
    "lease",
    ParamType::Text,
    "Id of a lease. The row is deleted along with the lease. If omitted, the row is detached from any lease.",
);

/// Matches `*` or a version, optionally quoted.
const VERSION_PATTERN: &str = r#"^(\*|"?[0-9]{1,20}"?)$"#;
const KV_IF_MATCH: Param = header_like(
    "If-Match",
    VERSION_PATTERN,
    "Require the key to have this version or, with `*`, to exist.",
);
/// Matches `*` or an etag, optionally quoted.
const HASH_PATTERN: &str = r#"^(\*|"?[0-9a-fA-F]{16}"?)$"#;
const RAW_IF_MATCH: Param = header_like(
    "If-Match",
    HASH_PATTERN,
    "Require the value to have this etag or, with `*`, the key to exist.",
);

const KV_WRITE_ERRORS: &[Code] = &[
    Code::AlreadyExists,
    Code::CasMismatch,
    Code::LeaseNotFound,
    Code::BadEncoding,
    Code::TooLarge,
    Code::WriteConflict,
    Code::LockWaitTimeout,
    Code::IdempotentInProgress,
    Code::IdempotencyMismatch,
    Code::TxnOutcomeUnknown,
    Code::PdUnavailable,
];
/// The write errors, plus those of a key that is missing or does not fit the patch.
const KV_PATCH_ERRORS: &[Code] = &[
    Code::BadJson,
    Code::KeyNotFound,
    Code::AssertionFailed,
    Code::AlreadyExists,
    Code::CasMismatch,
    Code::LeaseNotFound,
    Code::BadEncoding,
    Code::TooLarge,
    Code::WriteConflict,
    Code::LockWaitTimeout,
    Code::IdempotentInProgress,
    Code::IdempotencyMismatch,
    Code::TxnOutcomeUnknown,
    Code::PdUnavailable,
];

const GET: Operation = Operation {
    summary: "Read a key",
    data: true,
    audience: Audience::Users,
    route: || web::to(read::get),
    ..READ
};
const PUT: Operation = Operation {
    verb: Verb::Put,
    summary: "Write a key",
    body: BodyKind::Value,
    takes: Content::OneOf(&[Content::Bytes, Content::Text(crate::services::rows::QUOTED_TEXT)]),
    writes: true,
    data: true,
    audience: Audience::Users,
    ..READ
};
const DELETE: Operation = Operation {
    verb: Verb::Delete,
    summary: "Delete a key",
    writes: true,
    data: true,
    audience: Audience::Users,
    ..READ
};
const TOUCH: Operation = Operation {
    verb: Verb::Patch,
    summary: "Set the time to live of a key",
    writes: true,
    data: true,
    audience: Audience::Users,
    ..READ
};

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: KV_PATH,
        name: "kv_key_get",
        tag: "kv",
        about: "Returns the current value, or the value as of `at`. The response is JSON unless `raw` or \
                `Accept: application/octet-stream` selects the bare value. HEAD returns only the headers. \
                `ETag` is the version.",
        params: &[
            MAX_STALENESS,
            KEY,
            KENC,
            query(
                "at",
                ParamType::Time,
                "Time to read at: a timestamp, an RFC 3339 time, or an age such as `-5s`.",
            ),
            BARE,
            ENC,
            header_like(
                "If-None-Match",
                VERSION_PATTERN,
                "Return 304 if the key still has this version.",
            ),
        ],
        replies: &[
            Reply {
                status: 200,
                about: "The row, or only its value.",
                content: Content::OneOf(&[Content::Json(schema::<KvRow>), Content::Bytes]),
            },
            Reply {
                status: 304,
                about: "The key still has this version.",
                content: Content::Nothing,
            },
        ],
        errors: &[
            Code::KeyNotFound,
            Code::NotUtf8,
            Code::BadEncoding,
            Code::TooLarge,
            Code::LockWaitTimeout,
            Code::SnapshotGone,
            Code::PdUnavailable,
        ],
        curl: "curl 'localhost:20180/v1/kv/keys/user/42?enc=json'",
        ..GET
    },
    Operation {
        path: RAW_PATH,
        name: "raw_key_get",
        tag: "raw",
        about: "Returns JSON unless `raw` or `Accept: application/octet-stream` selects the bare value. HEAD \
                returns only the headers.",
        params: &[
            MAX_STALENESS,
            KEY,
            KENC,
            BARE,
            ENC,
            header_like(
                "If-None-Match",
                HASH_PATTERN,
                "Return 304 if the value still has this etag.",
            ),
        ],
        replies: &[
            Reply {
                status: 200,
                about: "The row, or only its value.",
                content: Content::OneOf(&[Content::Json(schema::<RowOut>), Content::Bytes]),
            },
            Reply {
                status: 304,
                about: "The value still has this etag.",
                content: Content::Nothing,
            },
        ],
        errors: &[Code::KeyNotFound, Code::NotUtf8, Code::BadEncoding, Code::TooLarge],
        curl: "curl localhost:20180/v1/raw/keys/greeting",
        ..GET
    },
    Operation {
        path: KV_PATH,
        name: "kv_key_put",
        tag: "kv",
        about: "The body is the value, unless its type is `application/vnd.troupe.text+json`: then it is the value \
                as a JSON string. The status is 200 even for a new key, because \
                an unconditional write does not read the key first. With `created` or `If-None-Match: *`, \
                a new key returns 201. A client that sends every body as JSON stores a string with its quotes, \
                so give openapi-fetch that content type in `createClient`.",
        params: &[
            KEY,
            KENC,
            TTL,
            query(
                "lease",
                ParamType::Text,
                "Id of a lease. The row is deleted along with the lease.",
            ),
            query("created", ParamType::Switch, "Return 201 if the key is new. This costs a read."),
            KV_IF_MATCH,
            header_like(
                "If-None-Match",
                VERSION_PATTERN,
                "With `*`, write only if the key does not exist.",
            ),
            IDEMPOTENCY,
        ],
        replies: &[
            Reply::json::<KvWritten>(200, "Written."),
            Reply::json::<KvWritten>(201, "Written; the key is new."),
        ],
        errors: KV_WRITE_ERRORS,
        curl: "curl -X PUT localhost:20180/v1/kv/keys/user/42 -d '{\"name\":\"Ada\"}'",
        route: || web::to(kv::kv_put),
        ..PUT
    },
    Operation {
        path: RAW_PATH,
        name: "raw_key_put",
        tag: "raw",
        about: "The body is the value, unless its type is `application/vnd.troupe.text+json`: then it is the value \
                as a JSON string. The status is 200 even for a new key, because \
                an unconditional write does not read the key first. With `If-None-Match: *`, it is 201.",
        params: &[
            KEY,
            KENC,
            TTL,
            RAW_IF_MATCH,
            header_like(
                "If-None-Match",
                HASH_PATTERN,
                "With `*`, write only if the key does not exist.",
            ),
        ],
        replies: &[
            Reply::json::<KeyWritten>(200, "Written."),
            Reply::json::<KeyWritten>(201, "Written; the key is new."),
        ],
        errors: &[Code::CasMismatch, Code::BadEncoding, Code::TooLarge],
        curl: "curl -X PUT localhost:20180/v1/raw/keys/greeting -d 'hello, world'",
        route: || web::to(raw::raw_put),
        ..PUT
    },
    Operation {
        path: KV_PATH,
        name: "kv_key_delete",
        tag: "kv",
        about: "Succeeds even if the key does not exist. `version` is the commit timestamp of the deletion.",
        params: &[KEY, KENC, KV_IF_MATCH, IDEMPOTENCY],
        replies: &[Reply::json::<KvWritten>(200, "The key is now absent.")],
        errors: KV_WRITE_ERRORS,
        curl: "curl -X DELETE localhost:20180/v1/kv/keys/user/42",
        route: || web::to(kv::kv_delete),
        ..DELETE
    },
    Operation {
        path: RAW_PATH,
        name: "raw_key_delete",
        tag: "raw",
        about: "Succeeds even if the key does not exist.",
        params: &[KEY, KENC, RAW_IF_MATCH],
        replies: &[Reply::json::<KeyWritten>(200, "The key is now absent.")],
        errors: &[Code::CasMismatch, Code::BadEncoding, Code::TooLarge],
        curl: "curl -X DELETE localhost:20180/v1/raw/keys/greeting",
        route: || web::to(raw::raw_delete),
        ..DELETE
    },
    Operation {
        path: KV_PATH,
        name: "kv_key_touch",
        tag: "kv",
        summary: "Change fields of a document, or the time to live of a key",
        about: "An object in the body is a JSON Merge Patch (RFC 7396). An array is a JSON Patch (RFC 6902), which \
                may also `increment` numbers and `test` them with comparisons. The change is atomic, and the server \
                retries conflicts. Other fields keep their exact text. A failed `test` gives 412; a value that is \
                not JSON, a missing field or a wrong type gives 409. Without a body, only `ttl` is set. \
                The key gets a new version, as with any other write.",
        params: &[
            KEY,
            KENC,
            Param {
                about: "New time to live, measured from now, e.g. `30s`, or `none` for no expiry. Required \
                        without a body. By default, a patch keeps the expiry.",
                ..NEW_TTL
            },
            NEW_LEASE,
            query("create", ParamType::Switch, "Patch a missing key as if it were `{}`."),
            query("keys_only", ParamType::Switch, "Do not return the new document."),
            ENC,
            KV_IF_MATCH,
            IDEMPOTENCY,
        ],
        body: BodyKind::Value,
        takes: Content::Json(schema::<PatchBody>),
        replies: &[Reply::json::<KvPatched>(200, "Updated.")],
        errors: KV_PATCH_ERRORS,
        curl: "curl -X PATCH 'localhost:20180/v1/kv/keys/user/42?create' -d '{\"city\":\"London\"}'",
        route: || web::to(kv::kv_patch),
        ..TOUCH
    },
    Operation {
        path: RAW_PATH,
        name: "raw_key_touch",
        tag: "raw",
        about: "The value is kept and need not be sent. The change is atomic.",
        params: &[KEY, KENC, NEW_TTL, RAW_IF_MATCH],
        replies: &[Reply::json::<KeyWritten>(200, "Updated.")],
        errors: &[Code::KeyNotFound, Code::CasMismatch, Code::BadEncoding, Code::TooLarge],
        curl: "curl -X PATCH 'localhost:20180/v1/raw/keys/greeting?ttl=30m'",
        route: || web::to(raw::raw_touch),
        ..TOUCH
    },
];

/// Parses the optional `ttl` of a put.
fn ttl(call: &Call) -> Result<Option<u64>, Problem> {
    call.query.get("ttl").map(ttl_ms).transpose()
}

/// Parses the required `ttl` of a touch. `None` means no expiry.
fn new_ttl(call: &Call) -> Result<Option<u64>, Problem> {
    let text = call.query.get("ttl").ok_or_else(|| {
        Problem::bad_parameter("ttl", "`ttl` is missing: give a duration such as 30s, or `none`")
    })?;
    new_ttl_ms(text)
}

fn put_reply(space: Space, is_new: bool, etag: u64) -> HttpResponseBuilder {
    let mut reply = if is_new { HttpResponse::Created() } else { HttpResponse::Ok() };
    reply.insert_header((header::ETAG, space.etag_header(etag)));
    reply
}
