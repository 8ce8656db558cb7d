//! Serves PD's and TiKV's HTTP APIs, which are for administrators: admits a request, and finds its path.
use super::paths::{PATHS, Path};
use super::refusals;
use super::request::{Request, invalid, is_from_pd_ctl};
use crate::call::{Call, Client};
use http_body_util::Full;
use serde_json::{Value, json};
use std::net::IpAddr;
use std::rc::Rc;
use tonic::body::Body;
use tonic::codegen::http::{self, StatusCode, header};
use tonic::{Code, Status};

const JSON: &str = "application/json";

pub(super) enum Reply {
    Json(Value),
    Text(String),
}

impl From<Value> for Reply {
    fn from(value: Value) -> Self {
        Self::Json(value)
    }
}

impl From<()> for Reply {
    fn from((): ()) -> Self {
        Self::Json(json!("OK"))
    }
}

pub(crate) async fn serve_http(
    client: Result<Rc<Client>, Status>,
    request: http::Request<Body>,
) -> http::Response<Body> {
    let served = async {
        let call = client?.begin(None)?;
        call.client.check_admin()?;
        check_origin(&call, &request)?;
        // pd-ctl prints most responses as they are.
        let is_for_people = is_from_pd_ctl(request.headers());
        let (kind, body) = match answer(&call, request).await? {
            Reply::Json(value) if is_for_people => (JSON, format!("{value:#}\n")),
            Reply::Json(value) => (JSON, format!("{value}\n")),
            Reply::Text(text) => ("text/plain; version=0.0.4", text),
        };
        call.reserve(body.len()).map(|()| (kind, call.client.outgoing(body.into())))
    };
    let (status, (kind, body)) = match served.await {
        Ok(reply) => (StatusCode::OK, reply),
        Err(error) => {
            (status_of(error.code()), (JSON, format!("{}\n", json!(error.message())).into()))
        }
    };
    let response = http::Response::builder().status(status).header(header::CONTENT_TYPE, kind);
    response.body(Body::new(Full::new(body))).expect("invariant: the header is valid")
}

fn status_of(code: Code) -> StatusCode {
    match code {
        Code::InvalidArgument => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted | Code::FailedPrecondition => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// Keeps web pages from reaching a local node, directly or through a name that they control.
fn check_origin(call: &Call, request: &http::Request<Body>) -> Result<(), Status> {
    let host_in = |address: &str| {
        address
            .parse::<http::uri::Authority>()
            .ok()
            .map(|it| it.host().trim_matches(['[', ']']).to_owned())
    };
    let config = &call.shared().parts.config;
    let mut names = config
        .http
        .allowed_hosts
        .iter()
        .map(String::as_str)
        .chain(["localhost", config.node.reachable_grpc()])
        .filter_map(host_in);
    let is_known = |host: String| {
        host.parse::<IpAddr>().is_ok() || names.any(|name| name.eq_ignore_ascii_case(&host))
    };
    let has_known_host = request
        .headers()
        .get(header::HOST)
        .is_none_or(|it| it.to_str().ok().and_then(host_in).is_some_and(is_known));
    if has_known_host && !request.headers().contains_key(header::ORIGIN) {
        return Ok(());
    }
    Err(Status::permission_denied("the Host or Origin is not allowed (http.allowed-hosts)"))
}

/// Returns the segments of the path in a `pattern`.
pub(super) fn segments_of(pattern: &'static str) -> impl Iterator<Item = &'static str> {
    let path = pattern.split('?').next().unwrap_or_default();
    let (root, path) = path.strip_prefix('/').map_or((&["pd", "api"][..], path), |it| (&[], it));
    root.iter().copied().chain(path.split('/'))
}

/// Returns the fixed segments of all paths.
pub(crate) fn path_words() -> impl Iterator<Item = &'static str> {
    PATHS.iter().flat_map(|it| segments_of(it.pattern)).filter(|it| !matches!(*it, "" | "*"))
}

impl Path {
    /// Returns what `segments` have in place of each `*`, if they match.
    fn capture(&self, segments: &[&str]) -> Option<Vec<String>> {
        let (mut rest, mut names) = (segments.iter(), Vec::new());
        for part in segments_of(self.pattern) {
            match (part, *rest.next()?) {
                ("*", name) => names.push(name.to_owned()),
                (part, segment) if part == segment => {}
                _ => return None,
            }
        }
        rest.next().is_none().then_some(names)
    }

    /// Ignoring a parameter could give a wrong list, or change more than the client has asked for.
    fn check_parameters(&self, request: &Request) -> Result<(), Status> {
        let declared = self.pattern.split('?').skip(1).flat_map(|it| it.split('&'));
        let known = Vec::from_iter(declared.clone().map(|it| it.trim_end_matches('+')));
        if let Some((name, _)) = request.parameters().find(|(name, _)| !known.contains(name)) {
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            return Err(invalid(format!(
                "the parameter `{name:.100}` is not supported; this path takes {known}"
            )));
        }
        let is_repeated = |name: &&str| request.parameters().filter(|it| it.0 == *name).count() > 1;
        match declared.filter(|it| !it.ends_with('+')).find(is_repeated) {
            Some(name) => Err(invalid(format!("the parameter `{name}` may be given only once"))),
            None => Ok(()),
        }
    }
}

async fn answer(call: &Call, request: http::Request<Body>) -> Result<Reply, Status> {
    let (head, body) = request.into_parts();
    let mut request = Request { head, names: Vec::new(), body: body.into() };
    let segments = request.segments();
    let mut paths = PATHS.iter().filter(|it| request.head.method == it.method);
    let found = paths.find_map(|it| Some((it, it.capture(&segments)?)));
    let (path, names) = found.ok_or_else(|| refusals::for_path(&segments))?;
    path.check_parameters(&request)?;
    request.names = names;
    (path.serve)(call, &request).await
}
