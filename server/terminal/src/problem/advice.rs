//! What to do about an API error, in terms of commands and flags.
use troupe_json::error_pages::remedy;
use troupe_types::Code;

/// Returns the API's remedy for `code`, reworded if it names requests, headers or fields.
pub(super) fn advice(code: Code) -> &'static str {
    match code {
        Code::UnknownField => "Correct the name.",
        Code::BadEncoding => "Correct the encoding. With --hex, give two digits for each byte.",
        Code::BadRange => "Specify --prefix, or a --start that sorts before --end.",
        Code::BadCursor => "Repeat the same command with the cursor it printed, or omit --cursor.",
        Code::BadConsistency => {
            "Use --consistency leader, linearizable or follower, or stale with --max-staleness or \
             --at."
        }
        Code::IdempotencyUnsupported => {
            "Use the kv space, or omit --idempotency-key. Without it, if an outcome is unknown, \
             read the key before you retry."
        }
        Code::ConfirmationNeeded => {
            "To delete an unbounded range, add --all and --confirm with the name that \
             `troupe ctl cluster` shows."
        }
        Code::Unauthenticated => {
            "Pass --certs, with a client certificate or with a valid token in TROUPE_TOKEN."
        }
        Code::Forbidden | Code::PrefixForbidden => {
            "`troupe auth whoami` lists your permissions. Ask an administrator for more."
        }
        Code::RateLimited => "Retry later. `troupe auth whoami` lists your limits.",
        Code::KeyNotFound => {
            "Check --hex, --space and --keyspace: spaces share no keys. A stale read misses recent writes."
        }
        Code::RegionNotFound => "List Regions with `troupe ctl regions`.",
        Code::StoreNotFound => "List Stores with `troupe ctl stores`.",
        Code::IndexNotFound => "List indexes with `troupe index list`.",
        Code::JobNotFound => "List jobs with `troupe job list`.",
        Code::ModuleNotFound => "List modules with `troupe module list`.",
        Code::NotFound => "Check the name or id.",
        Code::OperatorRunning => "Retry when `troupe ctl operators` shows that it has finished.",
        Code::StoreNotEmpty => {
            "Run `troupe ctl store drain ID`, and wait until `troupe ctl stores` shows no Regions \
             on the Store."
        }
        Code::CasMismatch => {
            "Read the key again with `troupe kv get KEY -o json`, recompute your change, and pass \
             the version or ETag to --if-match."
        }
        Code::TooLarge => "Split up the request. `troupe ctl config show limits` lists the limits.",
        Code::NotUtf8 => "Use --enc auto, b64 or hex.",
        Code::ServerBusy => {
            "Retry with increasing backoff. If the error persists, add nodes or reduce the load."
        }
        Code::RegionUnavailable => {
            "Retry. If the error persists, `troupe ctl region show ID` shows which replicas respond."
        }
        Code::DiskFull => {
            "Free some space, or move replicas to other Stores. `troupe ctl stores` shows their \
             disk usage."
        }
        Code::NotReady => "Retry, or choose another node with --url.",
        Code::DeadlineExceeded => "Retry, with a longer --timeout if the cluster is slow.",
        Code::SnapshotGone => {
            "Read at or after the safe point, which `troupe ctl gc` shows. Set a barrier to keep \
             old versions for longer."
        }
        Code::LockWaitTimeout => {
            "Retry, or allow a longer wait. `troupe ctl locks` shows which transaction holds the \
             lock."
        }
        Code::TxnOutcomeUnknown => {
            "For a commit, retry it or run `troupe txn status ID`. For steps, run \
             `troupe txn rollback ID`, then begin a new transaction. Repeat any other write \
             unchanged if it had an --idempotency-key. Without one, or after 24 hours, read the \
             keys before you write again."
        }
        _ => remedy(code),
    }
}
