//! The cause and remedy of each error code. Both `/docs/errors/` and `docs/reference/errors.md` are generated
//! from these texts.
use crate::error::{Effect, Problem, status_of};
use std::fmt::Write as _;
use troupe_types::Code;

struct Advice {
    cause: &'static str,
    remedy: &'static str,
}

const fn advice(cause: &'static str, remedy: &'static str) -> Advice {
    Advice { cause, remedy }
}

const fn advice_on(code: Code) -> Advice {
    match code {
        Code::BadJson => advice(
            "The body is empty or not valid JSON, a field is missing or given twice, or a value has the \
             wrong type. For an import, `line` gives the line number.",
            "The message names the field and the expected value. All body schemas are at /docs/.",
        ),
        Code::UnknownField => advice(
            "The operation does not recognise a body field, query parameter or Kv- header. The request \
             is rejected so that nothing is silently ignored.",
            "Correct the name. `suggestion` gives the closest match.",
        ),
        Code::BadEncoding => advice(
            "Base64 or hexadecimal digits are malformed, a % in the URL is not followed by two \
             hexadecimal digits, or the URL contains invalid UTF-8.",
            "Correct the encoding. In a URL, write % as %25, and send binary keys with \
             kenc=hex or kenc=b64url.",
        ),
        Code::BadRange => advice(
            "A range has both `prefix` and `start` or `end`, starts after its end, or lacks a \
             bound that a deletion needs.",
            "Specify `prefix`, or `start` and `end` with `start` before `end`. Keys sort in byte order.",
        ),
        Code::BadCursor => advice(
            "The cursor was truncated or modified, comes from another cluster, or was sent with \
             parameters that differ from those of the previous page.",
            "Send `next_cursor` unchanged, with the same range, `reverse` and `keys_only`, or start \
             again without a cursor.",
        ),
        Code::BadConsistency => advice(
            "`consistency` or Kv-Consistency names an unknown level, or one that does not fit the request.",
            "Use leader (the default), linearizable or follower. Gets, scans and queries also take stale, with `max_staleness` or `at`.",
        ),
        Code::BadParameter => advice(
            "A value in the path, query, headers or body has the wrong type or is out of range, or \
             the body could not be read.",
            "Correct the value that the message names.",
        ),
        Code::BadHost => advice(
            "The Host header names another server, or the request came from a web page with a different origin \
             (scheme, host and port). Both are rejected so that a malicious page cannot reach a server on your machine.",
            "Use the address that the server was started with. If the server has other names, add them \
             to `http.allowed-hosts`. To let a web page send requests, add its origin to \
             `http.allowed-origins`.",
        ),
        Code::Unauthenticated => advice(
            "The client sent no credentials, a token that is unknown, expired or revoked, or a certificate \
             whose user does not exist. A new node gets this error for an invalid join token.",
            "Send `Authorization: Bearer TOKEN`, or present a client certificate. An administrator creates \
             tokens with `troupe auth token create` and `troupe join-token`.",
        ),
        Code::Forbidden => advice(
            "None of the user's roles allows this operation, the lease belongs to another user, or a user with limits has used HTTP/2.",
            "GET /v1/auth/whoami lists the user's permissions. An administrator changes them with `troupe auth`.",
        ),
        Code::PrefixForbidden => advice(
            "The request names a key that the user may not read or write, or a range that extends beyond a \
             granted prefix. The whole request is refused; a range is never shortened.",
            "Stay within the prefixes that GET /v1/auth/whoami lists. Send one scan for each prefix.",
        ),
        Code::RateLimited => advice(
            "The user or one of its roles has reached a limit on requests, bytes or connections on this node, \
             or the client's address has made too many attempts without valid credentials.",
            "Wait for `retry.after_ms`, then retry. GET /v1/auth/whoami lists the limits.",
        ),
        Code::IdempotencyUnsupported => advice(
            "The request has an Idempotency-Key, but this operation does not deduplicate requests. A \
             retry would be applied again and could overwrite a newer value.",
            "Write to the transactional space (/v1/kv, /v1/txn), or omit the header. Without it, if \
             an outcome is unknown, read the key before you retry.",
        ),
        Code::ConfirmationNeeded => advice(
            "The range to delete is unbounded at one or both ends. An empty `prefix`, `start` or \
             `end` counts as unbounded, and is often the result of an unset variable.",
            "If this is intended, omit the bound, send `\"all\":true` and set `confirm` to \
             the cluster name shown by GET /v1/cluster.",
        ),
        Code::KeyNotFound => advice(
            "The key was never written, was deleted, or has expired.",
            "If you expected the key to exist, check its encoding in the URL, and the space: \
             /v1/kv and /v1/raw share no keys.",
        ),
        Code::RegionNotFound => advice(
            "No Region has this id.",
            "List Regions with GET /v1/regions, or find one with ?key=.",
        ),
        Code::StoreNotFound => {
            advice("No Store has this id, or it was removed.", "List Stores with GET /v1/stores.")
        }
        Code::NotFound => advice(
            "Nothing exists at this path. Either it is mistyped, or the resource, such as an old \
             operator or trace, is gone.",
            "Check the name, id or path. GET / lists the main resources.",
        ),
        Code::MethodNotAllowed => advice(
            "The path exists, but does not support this method.",
            "The Allow header lists the supported methods.",
        ),
        Code::OperatorConflict => advice(
            "The change is unsafe or impossible. For example, the Region would be left with too few replicas; the Store already has a \
             replica, is down or is low on disk space; the replica is not in quarantine, or failed a consistency check; \
             or the Regions to be merged are not neighbours.",
            "The message says what prevents the change. Fix that first.",
        ),
        Code::OperatorRunning => advice(
            "Another operator is running on this Region, which allows only one change at a time.",
            "Retry when that operator has finished. GET /v1/operators?region= shows its progress.",
        ),
        Code::StoreNotEmpty => advice(
            "The Store still holds replicas.",
            "Drain it with PATCH /v1/stores/{id} and wait until `regions` is 0.",
        ),
        Code::CasMismatch => advice(
            "The If-Match or If-None-Match condition failed, or a `test` in a patch. Nothing was written.",
            "Read the key again and recompute your change. For If-Match, use the ETag of that read.",
        ),
        Code::TooLarge => advice(
            "A key, value, batch, line or body exceeds its limit, or the request would read too much data. \
             See `limit` and `actual`, or `detail`, for the sizes.",
            "Split up the request. GET /v1/limits lists all limits, which are set in the configuration.",
        ),
        Code::NotUtf8 => advice(
            "The request has `enc=utf8` or `enc=json`, but a key or value is not UTF-8 or not JSON.",
            "Use enc=auto, b64 or hex.",
        ),
        Code::ServerBusy => advice(
            "A queue is full, or the node has reached its request or memory limit. The request was rejected \
             before it had any effect.",
            "Retry after the delay in Retry-After, with increasing backoff. If the error persists, add \
             nodes or reduce the load.",
        ),
        Code::RegionUnavailable => advice(
            "The Region did not serve the request in time: it has lost its leader and not yet elected a new one, \
             or its replicas are restarting. `causes` lists the latest errors.",
            "Retry. If it persists, GET /v1/regions/{id} shows which replicas respond.",
        ),
        Code::NoQuorum => advice(
            "More than half of the Region's replicas cannot be reached.",
            "Bring the missing nodes back. Until then, the Region cannot be read or written consistently. If they are lost for good, start with `troupe recover --data DIR --dry-run`.",
        ),
        Code::DiskFull => advice(
            "Too few replicas of the Region have free disk space for new values. Reads and deletes still work. \
             Writes resume as soon as space is available.",
            "Free some space, or move replicas to other Stores. GET /v1/stores shows their disk usage.",
        ),
        Code::PdUnavailable => advice(
            "The leader of the Placement Driver cannot be reached: its nodes are down, or are electing a new \
             leader.",
            "Retry. If it persists, find out which nodes are down: the Placement Driver needs a majority of its \
             replicas.",
        ),
        Code::NotReady => advice(
            "The node is starting or stopping, or a readiness check is failing.",
            "Retry, or use another node. GET /readyz?verbose lists the checks.",
        ),
        Code::RequestTimeout => advice(
            "The body arrived too slowly: see `limits.body-base` and `limits.body-min-rate`.",
            "Retry over a better connection, or with smaller requests. Nothing was written, unless this \
             was an import, in which case `rows` gives the number of rows written.",
        ),
        Code::Internal => advice(
            "The server has a bug: something happened that should be impossible.",
            "Report it with `request_id` and the node's log from around that time. A write may have \
             taken effect: read before you write again.",
        ),
        Code::ActorCrashed => advice(
            "This code is reserved, and no operation returns it.",
            "Handle it like OUTCOME_UNKNOWN: a write may have taken effect.",
        ),
        Code::Corruption => advice(
            "Stored data has been corrupted by a disk fault or a bug. Corrupt data is not served.",
            "Drain the Store, so that its replicas are rebuilt elsewhere, and check its disk.",
        ),
        Code::NotSupported => advice(
            "This build, or the configuration of this cluster, lacks a feature that the request needs.",
            "See the message.",
        ),
        Code::DeadlineExceeded => advice(
            "The request timed out before it had any effect.",
            "Retry, with a longer `timeout` if the cluster is slow.",
        ),
        Code::OutcomeUnknown => advice(
            "The reply to the write was lost: the leader crashed, or the deadline passed. The write may have \
             taken effect, or may still do so.",
            "Cluster changes are safe to retry. Read a key before you write it again: another client may \
             have changed it in the meantime.",
        ),
        Code::SnapshotGone => advice(
            "The read timestamp is before the safe point, so the versions it needs may have been garbage-collected. Or the request reaches back to before its keys were dropped or given up.",
            "Read at or after the safe point (GET /v1/gc). Set a barrier to keep old versions for longer.",
        ),
        Code::TxnNotFound => advice(
            "The transaction belongs to another user, or it is not open on any node and there is no record of it.",
            "Check the id and the credentials. A transaction without writes leaves no record once it has ended.",
        ),
        Code::LeaseNotFound => advice(
            "The lease has expired, was revoked, or never existed. The request attached no keys to it.",
            "Grant a new lease and write its keys again. Send at least three keepalives per time to live.",
        ),
        Code::TxnExpired => advice(
            "The interactive transaction was idle for too long, or the node that owned it is gone. Its \
             changes were discarded.",
            "Begin a new transaction and repeat its steps.",
        ),
        Code::WriteConflict => advice(
            "Another transaction wrote to a key after this one began. Nothing was changed.",
            "Begin a new transaction and repeat its steps. If conflicts are common, use \
             pessimistic mode, or a single request with `if`, which the server retries automatically.",
        ),
        Code::Deadlock => advice(
            "Transactions were waiting for each other's locks in a cycle. This one was rolled back so that the \
             others can continue. `context` lists the cycle.",
            "Begin a new transaction and repeat its steps. Lock keys in the same order everywhere.",
        ),
        Code::LockWaitTimeout => advice(
            "Another transaction held a lock for longer than this request was allowed to wait, or the line for \
             a busy key was too long for its deadline.",
            "Retry, or allow a longer wait. GET /v1/locks shows which transaction holds the lock, and \
             GET /v1/contention the busy keys.",
        ),
        Code::AlreadyExists => advice(
            "The request tried to create a key that already exists. If `context` names an `index`, it tried to \
             give `key` a value that `owner` has in that unique index.",
            "Read the existing value, or write the key unconditionally. For a unique index, choose another value.",
        ),
        Code::AssertionFailed => advice(
            "A patch or a condition on fields found a value that is not JSON, a missing field or a wrong type. \
             Or a TiKV client asserted wrongly whether a key exists. Nothing was changed.",
            "Read the key again: the request's assumption about it is wrong. `detail` names the cause.",
        ),
        Code::CommitTsExpired => advice(
            "Another request read one of this transaction's keys at a later timestamp, so the \
             transaction must commit after that timestamp.",
            "Retry the request.",
        ),
        Code::TxnRolledBack => advice(
            "The transaction was rolled back, either by its client or by another request that found its \
             lock expired.",
            "Begin a new transaction and repeat its steps. Long transactions need keepalives.",
        ),
        Code::IdempotentInProgress => advice(
            "The first request with this Idempotency-Key was still running when this one timed out, or its \
             node failed less than 20 seconds ago and its locks have not expired yet.",
            "Wait and retry. The retry returns the outcome of the first request.",
        ),
        Code::IdempotencyMismatch => advice(
            "This Idempotency-Key was used within the last 24 hours by a request with a different body or \
             parameters, or by another transaction.",
            "If this is a retry, do not use a new key: the first request may have taken effect. Use a new \
             key only for new work.",
        ),
        Code::NotAnInteger => advice(
            "A numeric operation found a value that is not a 64-bit decimal integer.",
            "Write the value as a decimal number of at most 64 characters, or use another operation.",
        ),
        Code::PlanInvalid => advice(
            "An expression of the query cannot be parsed or uses an unknown name, or the parts of the query \
             do not fit together.",
            "Correct the expression, index or module that the error names. \
             Expressions are CEL, not SQL: `json.day == 'mon' && json.total > 1`.",
        ),
        Code::PlanTooCostly => advice(
            "The query scans more than `limits.query-rows` or `limits.query-bytes`, sorting or grouping needs more \
             memory than `limits.read-bytes`, or the expressions need too much work for a single row.",
            "To scan less, narrow the range. To use less memory, filter more rows, use fewer groups or lower \
             `limit`. If the error names a key, simplify the expressions.",
        ),
        Code::QueryFailed => advice(
            "An expression overflowed or divided by zero for the row that the error names, or a module failed.",
            "Exclude such rows with `where`, or guard the operation, as in `json.n != 0 ? 1 / json.n : null`. \
             If a module failed, see the limits in docs/using/modules.md.",
        ),
        Code::IndexNotFound => advice(
            "The index does not exist, has been dropped, or covers keys that the user may not read.",
            "Check the name. `GET /v1/indexes` lists the indexes.",
        ),
        Code::IndexExists => advice(
            "An index with this name has a different definition. An index cannot be altered.",
            "Choose another name, or drop the existing index first.",
        ),
        Code::ModuleInvalid => advice(
            "The module is malformed, lacks a required export, exceeds a limit, or does not match `digest`.",
            "Fix what the error names, and upload it again. docs/using/modules.md describes the interface and limits.",
        ),
        Code::ModuleNotFound => advice(
            "The module was deleted or never uploaded.",
            "List the modules with `GET /v1/modules`.",
        ),
        Code::JobNotFound => {
            advice("The job was deleted or never created.", "List the jobs with `GET /v1/jobs`.")
        }
        Code::JobConflict => advice(
            "The job's name is taken, its destination is not empty, there are too many jobs, or the job is already done.",
            "List the jobs with `troupe job list`.",
        ),
        Code::BackupInvalid => advice(
            "The backup is missing, incomplete or damaged, or the encryption key is wrong.",
            "Check the location and the key. A folder must be on the node that receives the request.",
        ),
        Code::LocationUnavailable => advice(
            "The node cannot use the folder, object store or server that a job names.",
            "Check the address, and the node's credentials and permissions. A running job retries an outage; resume one that the storage has refused.",
        ),
        Code::DataNotReady => advice(
            "No replica within reach is known to be as recent as a stale read requires. Replicas are normally one \
             to two seconds behind, and fall further behind while they are cut off from their leader.",
            "Allow a longer `max_staleness` or an earlier `at`, or read from the leader.",
        ),
        Code::TxnOutcomeUnknown => advice(
            "A commit is still in progress or its reply was lost, so it may have taken effect or may still do so. \
             This code is also returned if the reply to some steps was lost, in which case the transaction is \
             being rolled back, or if the transaction began more than 24 hours ago and its record is gone.",
            "For a commit, retry it or check GET /v1/txns/{id}. For POST /v1/txn, resend the identical body \
             with the same Idempotency-Key; without a key, read before you write again. For steps, \
             roll the transaction back (DELETE /v1/txns/{id}), then begin a new one. After 24 hours, read the keys.",
        ),
        Code::TxnCommitted => advice(
            "The transaction committed before this request arrived. The reply to the commit may have been lost.",
            "Do not repeat the transaction: it committed at `version`. Steps sent after the commit were \
             not executed; send them in a new transaction.",
        ),
    }
}

/// Returns a sentence or two on what to do about `code`.
#[must_use]
pub const fn remedy(code: Code) -> &'static str {
    advice_on(code).remedy
}

const STYLE: &str = "body{font:16px/1.5 sans-serif;max-width:44rem;margin:3rem auto;padding:0 1rem}\
     code{font-size:90%}dt{font-weight:bold;margin-top:1rem}\
     @media(prefers-color-scheme:dark){body{background:#111;color:#eee}a{color:#8cf}}";

fn html(title: &str, body: &str) -> String {
    format!(
        "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n<title>{title}</title>\n\
         <style>{STYLE}</style>\n<body>\n{body}\n</body>\n</html>\n"
    )
}

/// Renders the HTML page for `code`.
#[must_use]
pub fn page(code: Code) -> String {
    let (name, status) = (code.as_str(), status_of(code));
    let Advice { cause, remedy } = advice_on(code);
    let body = format!(
        "<h1><code>{name}</code></h1>\n<p>{}.</p>\n<dl>\n<dt>HTTP status</dt><dd>{status}</dd>\n\
         <dt>Retry unchanged</dt><dd>{}</dd>\n<dt>Write outcome</dt><dd>{}. {}</dd>\n\
         <dt>Why</dt><dd>{}</dd>\n<dt>What to do</dt><dd>{}</dd>\n</dl>\n\
         <p><a href=\"/docs/errors\">All codes</a></p>",
        escaped(code.title()),
        yes_no(code.is_retryable()),
        applied(code),
        escaped(SENT_BEFORE),
        escaped(cause),
        escaped(remedy),
    );
    html(name, &body)
}

/// Renders the HTML index of all codes.
#[must_use]
pub fn index() -> String {
    let mut body = String::from("<h1>Error codes</h1>\n<ul>\n");
    for code in Code::ALL {
        let (name, title) = (code.as_str(), escaped(code.title()));
        let _ = writeln!(
            body,
            "<li><a href=\"/docs/errors/{name}\"><code>{name}</code></a> {title}</li>"
        );
    }
    body.push_str("</ul>");
    html("Error codes", &body)
}

/// Escapes `text` for HTML and marks up backquoted spans as code.
fn escaped(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    let parts = text.split('`').enumerate();
    parts
        .map(|(i, part)| if i % 2 == 1 { format!("<code>{part}</code>") } else { part.to_owned() })
        .collect()
}

fn yes_no(yes: bool) -> &'static str {
    if yes { "yes" } else { "no" }
}

/// Explains that an error code describes only the last attempt.
const SENT_BEFORE: &str = "When you retry a commit or a request with an Idempotency-Key, only `outcome` \
     in the response tells you whether it took effect.";

fn applied(code: Code) -> &'static str {
    match Problem::new(code, "").outcome(Effect::Write) {
        "not_applied" => "not applied",
        "applied" => "applied",
        _ => "possibly applied",
    }
}

/// Renders `docs/reference/errors.md`.
#[must_use]
pub fn markdown() -> String {
    let mut text = String::from(
        "# Error codes\n\n\
         <!-- Generated by `make golden-update`. -->\n\n\
         Every JSON API error is `application/problem+json` with one of these codes, which \
         are never renamed.\nA node serves the same texts at `/docs/errors/CODE`.\n\n\
         The last column applies to a write that was sent only once, and not to the steps of an \
         interactive transaction. ",
    );
    let _ = writeln!(text, "{SENT_BEFORE}\n");
    text.push_str("| code | status | retry unchanged | write outcome |\n|---|---|---|---|\n");
    for code in Code::ALL {
        let (name, status) = (code.as_str(), status_of(code).as_u16());
        let retry = yes_no(code.is_retryable());
        let link = name.to_ascii_lowercase();
        let _ = writeln!(text, "| [`{name}`](#{link}) | {status} | {retry} | {} |", applied(code));
    }
    for code in Code::ALL {
        let Advice { cause, remedy } = advice_on(code);
        let (name, title) = (code.as_str(), code.title());
        let _ = write!(
            text,
            "\n## `{name}`\n\n{title}.\n\n**Why.** {cause}\n\n**What to do.** {remedy}\n"
        );
    }
    text
}

#[cfg(test)]
mod tests;
