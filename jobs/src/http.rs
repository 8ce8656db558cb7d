//! The HTTP client for feeds and object stores.
use crate::job::Remote;
use crate::{Endpoint, Result, fail};
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use reqwest::{Certificate, Client, StatusCode, Url};
use std::error::Error;
use std::time::Duration;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::Code;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(60);
const MAX_RESPONSE_BYTES: usize = 256 << 10;

/// Many servers refuse a large body by closing the connection, and their 413 is lost. Smaller bodies
/// than this fit in the sockets' buffers.
const LARGE_BODY_BYTES: usize = 64 << 10;
/// Fewer in a row may be a restart of the server.
const SUSPICIOUS_HANG_UPS: u32 = 3;
const HANG_UP_HINT: &str = "; the server keeps hanging up, so the batch may be too large for it";

/// Returns whether `error` suggests that a smaller request would succeed.
pub(crate) fn keeps_hanging_up(error: &ServiceError) -> bool {
    error.detail.ends_with(HANG_UP_HINT)
}

fn client(ca: Option<&str>) -> reqwest::Result<Client> {
    let roots = match ca {
        Some(pem) => Certificate::from_pem_bundle(pem.as_bytes())?,
        None => rustls_native_certs::load_native_certs()
            .certs
            .iter()
            .flat_map(|it| Certificate::from_der(it))
            .collect(),
    };
    // reqwest takes its algorithms from the process. This fails only if they are already chosen.
    #[expect(deprecated, reason = "ring lacks post-quantum key exchange; see ADR 18")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    Client::builder()
        .tls_certs_only(roots)
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(TIMEOUT)
        .build()
}

pub(crate) fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    error.source().map_or(error, root_cause)
}

/// Lets `object_store` use this project's HTTP client.
#[derive(Debug)]
pub struct Connector;

#[derive(Debug)]
struct Service(Client);

impl HttpConnector for Connector {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = client(None).map_err(|error| object_store::Error::Generic {
            store: "HTTP",
            source: error.into(),
        })?;
        Ok(HttpClient::new(Service(client)))
    }
}

#[async_trait::async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> std::result::Result<HttpResponse, HttpError> {
        let failed = |error| HttpError::new(HttpErrorKind::Unknown, error);
        let request = request.map(reqwest::Body::wrap).try_into().map_err(failed)?;
        let response: http::Response<reqwest::Body> =
            self.0.execute(request).await.map_err(failed)?.into();
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(failed))))
    }
}

/// Sends batches to one of a [`Remote`]'s servers.
pub(crate) struct Sender {
    client: Client,
    urls: Vec<Url>,
    token: Option<String>,
    is_cluster: bool,
    /// The large requests that were cut off since the last response.
    hang_ups: u32,
}

impl Sender {
    pub(crate) fn new(remote: &Remote, is_cluster: bool) -> Result<Self> {
        let parse = |text: &String| {
            let is_valid = |url: &Url| {
                matches!(url.scheme(), "http" | "https")
                    && url.username().is_empty()
                    && url.password().is_none()
            };
            let Some(mut url) = Url::parse(text).ok().filter(is_valid) else {
                return fail(
                    Code::BadParameter,
                    "a URL must start with http:// or https://, and must not contain credentials",
                );
            };
            let is_local = matches!(url.host_str(), Some("localhost" | "127.0.0.1" | "[::1]"));
            if remote.token.is_some() && url.scheme() == "http" && !is_local {
                return fail(Code::BadParameter, "a token needs an https:// URL");
            }
            if is_cluster {
                url.set_path("/v1/feeds/apply");
            }
            Ok(url)
        };
        let urls: Vec<Url> = remote.urls.iter().map(parse).collect::<Result<_>>()?;
        if remote.token.as_ref().is_some_and(|it| !it.bytes().all(|byte| byte.is_ascii_graphic())) {
            return fail(Code::BadParameter, "the token contains invalid characters");
        }
        if remote.ca.as_ref().is_some_and(|it| !it.contains("BEGIN CERTIFICATE")) {
            return fail(Code::BadParameter, "`ca` must be a certificate in PEM format");
        }
        match client(remote.ca.as_deref()) {
            _ if urls.is_empty() => fail(Code::BadParameter, "the feed needs at least one URL"),
            Ok(client) => {
                Ok(Self { client, urls, token: remote.token.clone(), is_cluster, hang_ups: 0 })
            }
            Err(error) => fail(
                Code::BadParameter,
                format!("cannot load the certificate authority: {}", root_cause(&error)),
            ),
        }
    }
}

#[async_trait::async_trait]
impl Endpoint for Sender {
    async fn post(&mut self, content_type: &str, body: Bytes) -> Result<Bytes> {
        let (mut code, is_large) = (Code::LocationUnavailable, body.len() > LARGE_BODY_BYTES);
        let mut request =
            self.client.post(self.urls[0].clone()).header("Content-Type", content_type).body(body);
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        let why = match request.send().await {
            Ok(response) => {
                self.hang_ups = 0;
                let status = response.status();
                if status == StatusCode::PAYLOAD_TOO_LARGE {
                    code = Code::TooLarge;
                }
                let body =
                    Limited::new(reqwest::Body::from(response), MAX_RESPONSE_BYTES).collect().await;
                let body = body.map(|it| it.to_bytes()).unwrap_or_default();
                if status.is_success() {
                    return Ok(body);
                }
                let problem: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
                // Another cluster will never accept this batch.
                let refusal = problem["code"].as_str().and_then(Code::parse).filter(|it| {
                    self.is_cluster && matches!(it, Code::JobConflict | Code::TooLarge)
                });
                code = refusal.unwrap_or(code);
                // The text may end up in an administrator's terminal.
                let detail = problem["detail"].as_str().map(|it| it.replace(char::is_control, " "));
                detail.map_or(status.to_string(), |detail| format!("{status}: {detail:.300}"))
            }
            Err(error) if is_large && !error.is_connect() && !error.is_timeout() => {
                self.hang_ups = self.hang_ups.saturating_add(1);
                let hint = if self.hang_ups >= SUSPICIOUS_HANG_UPS { HANG_UP_HINT } else { "" };
                format!("{}{hint}", root_cause(&error))
            }
            Err(error) => root_cause(&error).to_string(),
        };
        let server = self.urls[0].origin().ascii_serialization();
        self.urls.rotate_left(1);
        fail(code, format!("cannot send to {server}: {why}"))
    }
}
