//! Tells BR whether to try again. It decides by the form of an error, and by words in its text. Pure.
//!
//! | method | error | what BR does |
//! |---|---|---|
//! | `backup` | a Region error, or one of `RETRIED_PHRASES` in the text | repeats for ever |
//! | | the word `PermissionDenied` | gives up |
//! | | any other | gives up once one Store has sent more than ten in a round |
//! | `Download` | in the response | repeats 128 times, for about ten minutes |
//! | | the status `PERMISSION_DENIED`, or `NOT_FOUND` with the letters `io` in its text | gives up |
//! | | any other status | repeats at least 64 times, for over three minutes |
//!
//! TiDB 8.5 drops the text of a backup's error, and says only which of these rules has applied.
use crate::proto::backup::{BackupResponse, Error};
use crate::proto::{errorpb, import_sstpb};
use regex::Regex;
use std::borrow::Cow;
use std::sync::LazyLock;
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_jobs::{is_refusal, is_transient};
use troupe_types::{Class, Code};

const FINAL_ERRORS: usize = 11;

/// Matches a part of each phrase, in two halves.
static RETRIED_PHRASES: LazyLock<Regex> = LazyLock::new(|| {
    let first =
        "server|channel|connection|error|write|object|timeout|message|internal|request|invalid";
    let second =
        "closed|refused|reset|trying|during|aborted|timeout|after|period|length|error|part";
    Regex::new(&format!("(?i)({first}) ?({second})")).expect("invariant: the pattern is valid")
});

fn is_denied(error: &ServiceError) -> bool {
    error.code == Code::Forbidden || is_refusal(error)
}

/// Returns whether a backup goes on after `error`. The node has already waited for its storage.
pub(super) fn backup_goes_on(error: &ServiceError) -> bool {
    is_transient(error.code) && error.code != Code::LocationUnavailable
}

/// Returns the last responses of a backup that has met `error`.
pub(super) fn backup_responses(error: &ServiceError) -> Vec<BackupResponse> {
    let response = |msg, region_error| BackupResponse {
        error: Some(Error { msg, region_error }),
        ..Default::default()
    };
    let message = error.to_string();
    if backup_goes_on(error) {
        let cause = errorpb::Error { message: message.clone(), ..Default::default() };
        return vec![response(message, Some(cause.into()))];
    }
    let message = if is_denied(error) {
        format!("PermissionDenied: {}", error.detail)
    } else {
        hyphenate_phrases(message)
    };
    vec![response(message, None); FINAL_ERRORS]
}

fn hyphenate_phrases(mut text: String) -> String {
    // Phrases can overlap.
    while let Cow::Owned(changed) = RETRIED_PHRASES.replace_all(&text, "$1-$2") {
        text = changed;
    }
    text
}

/// Returns the error for a download's response, or a status if no repeat can succeed.
pub(super) fn download_error(error: &ServiceError) -> Result<import_sstpb::Error, Status> {
    if error.code == Code::BackupInvalid {
        Err(Status::not_found(format!("the location has no usable file: {}", error.detail)))
    } else if is_denied(error) || error.code.class() == Class::BadInput {
        Err(Status::permission_denied(error.to_string()))
    } else {
        Ok(import_sstpb::Error { message: error.to_string(), store_error: None })
    }
}

/// Returns what the node's log may say about `error`. The cluster's errors can quote keys.
pub(super) fn for_log(error: &ServiceError) -> &str {
    match error.code {
        Code::Forbidden
        | Code::BadParameter
        | Code::BackupInvalid
        | Code::LocationUnavailable
        | Code::DiskFull => &error.detail,
        code => code.title(),
    }
}
