//! What an HTTP request says, in the types that its handler needs.
use crate::call::Call;
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;
use std::cell::Cell;
use std::str::FromStr;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http;
use troupe_types::plain_json::PlainJson;

/// A request may have an entry for each of the 8,192 partitions of a table.
const MAX_BODY_BYTES: usize = 2 << 20;

pub(super) struct Request {
    pub(super) head: http::request::Parts,
    /// The segments of the path that stand for a `*` in its pattern.
    pub(super) names: Vec<String>,
    pub(super) body: Cell<Body>,
}

pub(super) fn invalid(message: impl Into<String>) -> Status {
    Status::invalid_argument(message)
}

pub(super) fn missing() -> Status {
    Status::not_found(
        "not found; this port serves TiKV's protocol, and docs/COMPATIBILITY.md lists its HTTP paths",
    )
}

fn unescape(text: &str) -> Bytes {
    percent_decode_str(&text.replace('+', " ")).collect()
}

pub(super) fn is_from_pd_ctl(headers: &http::HeaderMap) -> bool {
    headers.get("x-caller-id").is_some_and(|it| it == "pd-ctl")
}

impl Request {
    pub(super) fn segments(&self) -> Vec<&str> {
        self.head.uri.path().split('/').skip(1).collect()
    }

    /// Returns the query's names and their escaped values.
    pub(super) fn parameters(&self) -> impl Iterator<Item = (&str, &str)> {
        let pairs = self.head.uri.query().unwrap_or_default().split('&');
        pairs.filter(|it| !it.is_empty()).map(|it| it.split_once('=').unwrap_or((it, "")))
    }

    pub(super) fn name(&self, position: usize) -> String {
        percent_decode_str(&self.names[position]).decode_utf8_lossy().into()
    }

    /// Returns the number at the path's first `*`.
    pub(super) fn id<T: FromStr>(&self) -> Result<T, Status> {
        self.names[0].parse().map_err(|_| missing())
    }

    fn escaped(&self, name: &str) -> Option<&str> {
        self.parameters().find(|(key, _)| *key == name).map(|(_, value)| value)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.escaped(name).is_some()
    }

    /// Returns each value of a parameter, unless it is empty.
    pub(super) fn all<T: FromStr>(&self, name: &str) -> Result<Vec<T>, Status> {
        let parse = |(_, value)| {
            let value = str::from_utf8(&unescape(value)).ok().and_then(|it| it.parse().ok());
            value.ok_or_else(|| invalid(format!("the value of `{name}` is not valid")))
        };
        self.parameters().filter(|it| it.0 == name && !it.1.is_empty()).map(parse).collect()
    }

    pub(super) fn one<T: FromStr>(&self, name: &str) -> Result<Option<T>, Status> {
        Ok(self.all(name)?.pop())
    }

    pub(super) fn text(&self, name: &str) -> Result<String, Status> {
        Ok(self.one(name)?.unwrap_or_default())
    }

    pub(super) fn is_true(&self, name: &str) -> Result<bool, Status> {
        Ok(self.one(name)?.unwrap_or(false))
    }

    /// TiDB sends -1 for no limit.
    pub(super) fn limit(&self) -> Result<Option<usize>, Status> {
        Ok(self.one::<i64>("limit")?.and_then(|it| it.try_into().ok()).filter(|it| *it > 0))
    }

    /// Returns the key in a parameter, which is empty by default.
    pub(super) fn key(&self, name: &str) -> Result<Bytes, Status> {
        self.decode_key(self.escaped(name).unwrap_or_default())
    }

    pub(super) fn decode_key(&self, escaped: &str) -> Result<Bytes, Status> {
        match self.escaped("format") {
            None | Some("") => Ok(unescape(escaped)),
            Some("hex") => hex::decode(escaped)
                .map(Bytes::from)
                .map_err(|_| invalid("a key is not in hexadecimal")),
            Some(_) => Err(invalid("`format` must be `hex`")),
        }
    }

    pub(super) async fn json<T: DeserializeOwned>(&self, call: &Call) -> Result<T, Status> {
        let body = Limited::new(self.body.take(), MAX_BODY_BYTES).collect();
        let body = call.shared().env().within(call.options.deadline, body).await;
        let body = body.and_then(Result::ok).map(|it| it.to_bytes()).ok_or_else(|| {
            invalid(format!("the body is incomplete, or exceeds {MAX_BODY_BYTES} bytes"))
        })?;
        call.reserve(PlainJson::parsed_bytes(&body))?;
        serde_json::from_slice(&body).map_err(|error| {
            invalid(format!("the JSON body is not valid: {:.300}", error.to_string()))
        })
    }

    /// Parses a list. Go sends an empty one as `null`.
    pub(super) async fn list<T: DeserializeOwned>(&self, call: &Call) -> Result<Vec<T>, Status> {
        Ok(self.json::<Option<_>>(call).await?.unwrap_or_default())
    }
}
