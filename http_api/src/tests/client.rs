//! Helpers for sending test requests and inspecting the responses.
use super::schema;
use crate::operation::Operation;
use crate::routes;
use actix_web::HttpRequest;
use actix_web::body::MessageBody;
use actix_web::dev::ServiceResponse;
use actix_web::http::{Method, StatusCode};
use actix_web::test::{self, TestRequest};
use bytes::Bytes;
use serde_json::Value;

/// Builds a request with an allowed Host.
pub fn request(method: &str, uri: &str) -> TestRequest {
    let method = method.parse().unwrap();
    TestRequest::default().method(method).uri(uri).insert_header(("host", "localhost:20180"))
}

/// Returns `None` for an unknown path or method, and for HEAD, whose response has no body.
fn operation_of(request: &HttpRequest) -> Option<&'static Operation> {
    let path = request.match_pattern()?;
    routes::find(&path, request.method()).filter(|_| request.method() != Method::HEAD)
}

/// A fully read response.
pub struct TestResponse {
    pub status: StatusCode,
    pub headers: actix_web::http::header::HeaderMap,
    pub body: Bytes,
}

impl TestResponse {
    /// Parses the body as JSON, asserting that it ends with a newline.
    pub fn json(&self) -> Value {
        assert!(self.body.ends_with(b"\n"), "{:?}", self.body);
        serde_json::from_slice(&self.body)
            .unwrap_or_else(|error| panic!("{error}: {}", String::from_utf8_lossy(&self.body)))
    }

    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    /// Asserts that the body is a well-formed problem and returns its code.
    pub fn code(&self) -> String {
        assert_eq!(self.header("content-type"), "application/problem+json", "{:?}", self.body);
        let problem = self.json();
        assert_eq!(problem["status"], self.status.as_u16());
        assert_eq!(problem["request_id"], self.header("kv-request-id"));
        let code = problem["code"].as_str().unwrap().to_owned();
        assert_eq!(problem["type"], format!("/docs/errors/{code}"));
        code
    }

    /// Reads a response and checks it against the OpenAPI document.
    pub async fn of<B: MessageBody>(
        response: Result<ServiceResponse<B>, actix_web::Error>,
    ) -> Self {
        match response {
            Ok(response) => {
                let (status, headers) = (response.status(), response.headers().clone());
                let operation = operation_of(response.request());
                let seen = Self { status, headers, body: test::read_body(response).await };
                if let Some(operation) = operation {
                    schema::check(operation, &seen);
                }
                seen
            }
            Err(error) => {
                // Render the error as actix does when no middleware handles it.
                let reply = error.error_response();
                let (status, headers) = (reply.status(), reply.headers().clone());
                let body = actix_web::body::to_bytes(reply.into_body()).await;
                Self { status, headers, body: body.unwrap() }
            }
        }
    }
}

/// Creates an app backed by the fake.
macro_rules! app {
    ($state:expr) => {
        actix_web::test::init_service(crate::server::app($state.clone())).await
    };
}
pub(crate) use app;

/// Sends a request to an app.
macro_rules! send {
    ($app:expr, $request:expr) => {
        crate::tests::client::TestResponse::of(
            actix_web::test::try_call_service(&$app, $request.to_request()).await,
        )
        .await
    };
}
pub(crate) use send;
