//! Problems as responses of actix-web.
use super::{Effect, Problem};
use actix_web::http::StatusCode;
use actix_web::http::header::{self, HeaderValue};
use actix_web::{HttpResponse, ResponseError};
use troupe_types::Code;

/// Returns [`super::status_of`] in the older version of `http` that actix-web uses.
#[must_use]
pub fn status_of(code: Code) -> StatusCode {
    StatusCode::from_u16(super::status_of(code).as_u16()).expect("invariant: a valid status")
}

impl Problem {
    /// Builds the HTTP response.
    #[must_use]
    pub fn response(&self, request_id: &str, effect: Effect) -> HttpResponse {
        let mut reply = HttpResponse::build(status_of(self.code));
        reply.insert_header((header::CONTENT_TYPE, "application/problem+json"));
        reply.insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"));
        if self.code == Code::Unauthenticated {
            reply.insert_header((header::WWW_AUTHENTICATE, "Bearer"));
        }
        if let Some(seconds) = self.retry_after_seconds() {
            reply.insert_header((header::RETRY_AFTER, HeaderValue::from(seconds)));
        }
        let body = serde_json::to_string(&self.render(request_id, effect));
        reply.body(body.expect("invariant: a problem is plain data") + "\n")
    }

    fn retry_after_seconds(&self) -> Option<u64> {
        let asked = self.retry_after_ms.map(|ms| ms.div_ceil(1000).max(1));
        asked.or_else(|| matches!(status_of(self.code).as_u16(), 429 | 503).then_some(1))
    }
}

impl ResponseError for Problem {
    fn status_code(&self) -> StatusCode {
        status_of(self.code)
    }

    fn error_response(&self) -> HttpResponse {
        self.response("", Effect::ReadOnly)
    }
}
