//! Maps each transaction error code to a test that triggers it. A new code fails to compile until
//! it is listed here, and a listed test that is renamed, moved or emptied is reported.
use super::Finding;
use super::source::Source;
use troupe_types::Code;

/// How an error code is covered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provoked {
    /// Triggered by the test with this file and name.
    By(&'static str, &'static str),
    /// Unrelated to transactions.
    Elsewhere,
    /// Reserved, but never raised.
    Nowhere,
}

const CODES: &str = "http_api/src/tests/txn_codes.rs";
const TXN: &str = "http_api/src/tests/txn.rs";
const TXNS: &str = "http_api/src/tests/txns.rs";
const LEASES: &str = "http_api/src/tests/leases.rs";
const KV: &str = "http_api/src/tests/kv.rs";
const MALFORMED: &str = "http_api/src/tests/malformed.rs";
const SESSIONS: &str = "tests/simulated/sessions/owner_gone.rs";
const VALUES: &str = "storage/src/txn/tests/values.rs";

/// Returns how `code` is covered.
#[must_use]
pub const fn provoked(code: Code) -> Provoked {
    use Provoked::{By, Elsewhere, Nowhere};
    match code {
        Code::WriteConflict => By(CODES, "write_conflict_names_the_commit_that_came_first"),
        Code::Deadlock => By(CODES, "deadlock_lists_the_cycle"),
        Code::LockWaitTimeout => By(TXN, "a_conflicting_lock_is_reported_with_its_holder"),
        Code::AlreadyExists => By(TXN, "transaction_errors_name_their_cause"),
        Code::AssertionFailed => By(VALUES, "a_failed_assertion_locks_nothing"),
        Code::CommitTsExpired => By(CODES, "commit_ts_expired_says_when_it_may_commit"),
        Code::TxnRolledBack => By(CODES, "txn_rolled_back_reports_lost_locks"),
        Code::IdempotentInProgress => {
            By(CODES, "idempotent_in_progress_reports_a_running_first_attempt")
        }
        Code::IdempotencyMismatch => By(TXN, "a_keyed_request_takes_effect_once"),
        Code::IdempotencyUnsupported => By(MALFORMED, "bad_headers_are_client_errors"),
        Code::CasMismatch => By(KV, "conditions_hold_or_nothing_is_written"),
        Code::NotAnInteger => By(TXN, "transaction_errors_name_their_cause"),
        Code::SnapshotGone => By(CODES, "snapshot_gone_rejects_reads_below_the_safe_point"),
        Code::KeyNotFound => By(KV, "a_key_is_put_read_and_deleted"),
        Code::TooLarge
        | Code::BadCursor
        | Code::BadRange
        | Code::BadJson
        | Code::UnknownField
        | Code::BadEncoding
        | Code::BadParameter
        | Code::ConfirmationNeeded => By(TXN, "malformed_transactions_are_client_errors"),
        Code::BadConsistency => By(CODES, "bad_consistency_rejects_an_unknown_level"),
        Code::TxnOutcomeUnknown => By(TXN, "transaction_errors_name_their_cause"),
        Code::DeadlineExceeded => By(CODES, "deadline_exceeded_promises_that_nothing_was_done"),
        Code::ServerBusy => By(CODES, "server_busy_advises_a_retry"),
        Code::PdUnavailable => By(CODES, "pd_unavailable_fails_requests_that_need_a_timestamp"),
        Code::TxnNotFound => By(SESSIONS, "an_unknown_transaction_id_is_not_found"),
        Code::LeaseNotFound => By(LEASES, "a_missing_lease_accepts_no_keys"),
        Code::TxnCommitted => By(TXNS, "an_interactive_transaction_commits_exactly_once"),
        Code::TxnExpired => By(SESSIONS, "an_open_transaction_expires_when_its_owner_crashes"),
        Code::DataNotReady => By(CODES, "data_not_ready_says_that_no_replica_meets_the_bound"),
        Code::NotSupported => {
            By("tests/simulated/tikv/transactions.rs", "a_client_may_not_bypass_an_index")
        }
        Code::ActorCrashed => Nowhere,
        Code::BadHost
        | Code::PlanInvalid
        | Code::PlanTooCostly
        | Code::QueryFailed
        | Code::ModuleInvalid
        | Code::JobNotFound
        | Code::JobConflict
        | Code::BackupInvalid
        | Code::LocationUnavailable
        | Code::ModuleNotFound
        | Code::IndexNotFound
        | Code::IndexExists
        | Code::Unauthenticated
        | Code::Forbidden
        | Code::PrefixForbidden
        | Code::RateLimited
        | Code::RegionNotFound
        | Code::StoreNotFound
        | Code::NotFound
        | Code::MethodNotAllowed
        | Code::OperatorConflict
        | Code::OperatorRunning
        | Code::StoreNotEmpty
        | Code::NotUtf8
        | Code::RegionUnavailable
        | Code::NoQuorum
        | Code::DiskFull
        | Code::NotReady
        | Code::RequestTimeout
        | Code::Internal
        | Code::Corruption
        | Code::OutcomeUnknown => Elsewhere,
    }
}

/// Reports codes whose test is missing or does not mention them, and reserved codes in use.
#[must_use]
pub fn problems(sources: &[Source]) -> Vec<Finding> {
    Code::ALL.into_iter().flat_map(|code| problems_of(code, provoked(code), sources)).collect()
}

/// Like [`problems`], for a single code.
#[must_use]
pub fn problems_of(code: Code, provoked: Provoked, sources: &[Source]) -> Vec<Finding> {
    match provoked {
        Provoked::Elsewhere => Vec::new(),
        Provoked::By(path, test) => {
            let source = sources.iter().find(|source| source.path == path);
            let body = source.and_then(|source| body_of(&source.text, test));
            let problem = match body {
                None => format!("missing test `{test}`, which should trigger {}", code.as_str()),
                Some(body) if names(body, code) => return Vec::new(),
                Some(_) => format!("`{test}` does not mention {}", code.as_str()),
            };
            vec![Finding { path: path.to_owned(), line: 0, problem }]
        }
        Provoked::Nowhere => {
            let raises = |source: &&Source| {
                let is_list = LISTS.iter().any(|list| source.path.ends_with(list));
                !is_list && source.has_extension("rs") && source.text.contains(&variant(code))
            };
            let found = sources.iter().filter(raises).map(|source| Finding {
                path: source.path.clone(),
                line: 0,
                problem: format!(
                    "raises {}: list the test that triggers it in tests/tidy/src/codes.rs",
                    code.as_str()
                ),
            });
            found.collect()
        }
    }
}

/// Files that list codes without raising them.
const LISTS: [&str; 8] = [
    "types/src/error.rs",
    "http_api/src/error.rs",
    "http_api/json/src/error.rs",
    "http_api/json/src/error_pages.rs",
    "http_api/json/src/error/tests.rs",
    "server/terminal/src/exit.rs",
    "tests/tidy/src/codes.rs",
    "tests/tidy/src/tests.rs",
];

fn variant(code: Code) -> String {
    format!("Code::{code:?}")
}

fn names(body: &str, code: Code) -> bool {
    body.contains(&format!("\"{}\"", code.as_str())) || body.contains(&variant(code))
}

/// Returns the source of a test function, up to its closing brace.
fn body_of<'a>(text: &'a str, test: &str) -> Option<&'a str> {
    let at = text.find(&format!("fn {test}("))?;
    let (before, rest) = text.split_at(at);
    let attribute = before.trim_end_matches("async ").trim_end().lines().next_back()?;
    let end = rest.find("\n}")?;
    attribute.trim_start().starts_with("#[").then(|| &rest[..end])
}
