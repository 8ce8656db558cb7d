//! Host and origin checks, which stop third-party web pages from reaching a node on this machine.
//!
//! A page can make a browser send requests to `127.0.0.1` in two ways. With DNS rebinding, the
//! page's own name resolves to that address, and `Host` gives it away. Alternatively, it can send a
//! cross-origin request whose response it cannot read, which `Sec-Fetch-Site` or `Origin` reveals.
//! Programs such as curl send neither of these two headers. Pages in `http.allowed-origins` are let in,
//! and their responses get the headers that CORS asks for.
use crate::error::Problem;
use crate::json::strict::shortened;
use actix_web::dev::RequestHead;
use actix_web::http::Method;
use actix_web::http::header::{self, HeaderMap, HeaderName, HeaderValue};
use std::collections::BTreeSet;
use troupe_config::Config;
use troupe_types::Code;
use troupe_types::pd::NodeInfo;

/// Set by browsers: how the requesting page's origin relates to this server.
static SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
/// Set by browsers: `document` if the response becomes the page itself, and not a frame or part of one.
static SEC_FETCH_DEST: HeaderName = HeaderName::from_static("sec-fetch-dest");

/// The standard loopback names.
const LOCAL: [&str; 3] = ["localhost", "127.0.0.1", "[::1]"];

/// The allowlist of host names.
pub struct HostRule {
    allowed: BTreeSet<String>,
    origins: Vec<String>,
}

impl HostRule {
    /// Allows loopback names, the node's own addresses, the hosts in its certificate and `http.allowed-hosts`.
    /// A name in `cluster.join` may stand for all nodes, so it counts as the node's own.
    #[must_use]
    pub fn new(config: &Config, node: &NodeInfo, certified: &[String]) -> Self {
        let own = [&node.http_address[..], &config.node.http_address, config.node.reachable_http()];
        let own = own
            .into_iter()
            .chain(config.cluster.join.iter().map(String::as_str).filter(|it| !it.contains("://")));
        let own = own.map(|address| host_of(address).to_ascii_lowercase());
        let configured =
            config.http.allowed_hosts.iter().map(|host| host_of(host).to_ascii_lowercase());
        let certified = certified
            .iter()
            .map(|host| if host.contains(':') { format!("[{host}]") } else { host.clone() });
        let local = LOCAL.iter().map(|host| (*host).to_owned());
        let allowed = local.chain(own).chain(certified).chain(configured).collect();
        Self { allowed, origins: config.http.allowed_origins.clone() }
    }

    /// Checks the host and origin of a request.
    ///
    /// # Errors
    /// `BAD_HOST`.
    pub fn check(&self, head: &RequestHead) -> Result<(), Problem> {
        let host = text(head, &header::HOST).or_else(|| head.uri.authority().map(|a| a.as_str()));
        let Some(host) = host else {
            return Err(Problem::new(Code::BadHost, "the request has no Host header"));
        };
        if !self.is_allowed(host) || head.uri.host().is_some_and(|host| !self.is_allowed(host)) {
            let host = shortened(host).into_owned();
            let detail = format!(
                "`{host}` is not an allowed host name; to allow it, add it to http.allowed-hosts"
            );
            return Err(Problem::new(Code::BadHost, detail).with("host", host));
        }
        check_page(head, host).or_else(|problem| self.origin_of(head).map(drop).ok_or(problem))
    }

    /// Returns the origin of a request, if the settings name it.
    fn origin_of<'a>(&self, head: &'a RequestHead) -> Option<&'a str> {
        let is_named = |it: &&str| self.origins.iter().any(|own| own.eq_ignore_ascii_case(it));
        text(head, &header::ORIGIN).filter(is_named)
    }

    /// Returns whether a browser asks if it may send a request for an allowed page.
    pub(crate) fn is_preflight(&self, head: &RequestHead) -> bool {
        head.method == Method::OPTIONS && self.origin_of(head).is_some()
    }

    /// Lets an allowed page read the response to its request.
    #[inline]
    pub(crate) fn share(&self, head: &RequestHead, reply: &mut HeaderMap) {
        if !self.origins.is_empty() {
            self.add_cors_headers(head, reply);
        }
    }

    fn add_cors_headers(&self, head: &RequestHead, reply: &mut HeaderMap) {
        reply.append(header::VARY, HeaderValue::from_static("Origin"));
        let Some(origin) = self.origin_of(head).and(head.headers.get(header::ORIGIN)) else {
            return;
        };
        reply.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
        reply.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("*"));
        if let Some(methods) = reply.get(header::ALLOW).filter(|_| self.is_preflight(head)).cloned()
        {
            reply.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
            // The wildcard does not cover `Authorization`.
            let headers = HeaderValue::from_static("*, Authorization");
            reply.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, headers);
            reply.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("600"));
        }
    }

    fn is_allowed(&self, host: &str) -> bool {
        let name = host_of(host);
        self.allowed.contains(name)
            || self.allowed.iter().any(|allowed| allowed.eq_ignore_ascii_case(name))
    }
}

/// Rejects cross-origin requests from web pages. This includes reads, since an export is a read.
///
/// Prefers `Sec-Fetch-Site`, the browser's own verdict, which is also correct behind a TLS proxy.
/// Browsers send it only to loopback addresses and over TLS, so `Origin` is the fallback.
fn check_page(head: &RequestHead, host: &str) -> Result<(), Problem> {
    let origin = text(head, &header::ORIGIN);
    let is_own = match text(head, &SEC_FETCH_SITE) {
        Some(site) => matches!(site, "same-origin" | "none") || follows_link(head),
        None => origin.is_none_or(|origin| is_origin_of(origin, host)),
    };
    if is_own {
        return Ok(());
    }
    let detail = "web pages from another origin may not send requests to this server; to allow one, \
                  add it to http.allowed-origins";
    Err(Problem::new(Code::BadHost, detail).with("origin", origin.unwrap_or("unknown")))
}

fn follows_link(head: &RequestHead) -> bool {
    head.method == Method::GET && text(head, &SEC_FETCH_DEST) == Some("document")
}

/// Returns whether `origin` (scheme, host and port) is the origin of `http://host/`.
fn is_origin_of(origin: &str, host: &str) -> bool {
    let short = |address: &str| address.strip_suffix(":80").unwrap_or(address).to_ascii_lowercase();
    origin.strip_prefix("http://").is_some_and(|page| short(page) == short(host))
}

/// Returns a header as text. A non-text or repeated header yields `?`, which matches nothing.
fn text<'a>(head: &'a RequestHead, name: &HeaderName) -> Option<&'a str> {
    let mut all = head.headers.get_all(name);
    let first = all.next()?;
    match all.next() {
        None => Some(first.to_str().unwrap_or("?")),
        Some(_) => Some("?"),
    }
}

/// Returns the host part of `host:port`, keeping the brackets of an IPv6 address.
fn host_of(address: &str) -> &str {
    match address.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|c| c.is_ascii_digit()) => host,
        Some(_) | None => address,
    }
}
