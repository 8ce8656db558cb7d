//! Error responses: those of [`troupe_json::error`], and how the gateway chooses one.
use actix_web::http::StatusCode;
use troupe_actors::client::kv_service::ServiceError;
pub use troupe_json::error::response::status_of;
pub use troupe_json::error::{Effect, Fact, Problem, Rendered, retry};
use troupe_types::{Class, Code, Key};

/// Picks the error to report for a batch: if any outcome is unknown, so is the batch's. `failed`
/// must not be empty.
#[must_use]
pub fn worst(mut failed: Vec<(Key, ServiceError)>) -> ServiceError {
    let is_unknown = |code: Code| matches!(code.class(), Class::Unknown | Class::Fatal);
    let unknown = failed.iter().position(|(_, error)| is_unknown(error.code));
    failed.swap_remove(unknown.unwrap_or(0)).1
}

/// Converts an error raised by actix itself, such as an undecodable path or a broken payload.
#[must_use]
pub fn problem_of_status(status: StatusCode, detail: String) -> Problem {
    let code = match status {
        StatusCode::NOT_FOUND => Code::NotFound,
        StatusCode::METHOD_NOT_ALLOWED => Code::MethodNotAllowed,
        StatusCode::PAYLOAD_TOO_LARGE => Code::TooLarge,
        StatusCode::REQUEST_TIMEOUT => Code::RequestTimeout,
        _ if status.is_client_error() => Code::BadParameter,
        _ => Code::Internal,
    };
    Problem::new(code, detail)
}
