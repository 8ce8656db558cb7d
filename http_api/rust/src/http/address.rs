//! Completes the addresses of nodes, and keeps data and tokens off connections that are not encrypted.
use super::connection::Settings;
use reqwest::Url;
use reqwest::redirect::Policy;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use troupe_certs::TlsError;

/// The default port of the JSON API.
pub const HTTP_PORT: u16 = 20180;

/// Adds the default port to an address that has neither a port nor a scheme.
#[must_use]
pub fn with_http_port(node: &str) -> String {
    match ip_of(node) {
        Some(ip) => SocketAddr::new(ip, HTTP_PORT).to_string(),
        None if node.contains([':', '/']) => node.to_owned(),
        None => format!("{node}:{HTTP_PORT}"),
    }
}

fn ip_of(host: &str) -> Option<IpAddr> {
    host.trim_start_matches('[').trim_end_matches(']').parse().ok()
}

/// Prepares an HTTP client, with TLS if there is a directory of `certs`.
pub fn http_client(certs: Option<&Path>) -> Result<reqwest::ClientBuilder, TlsError> {
    let tls = certs.map(troupe_certs::client_config).transpose()?;
    let tls = tls.unwrap_or_else(troupe_certs::without_roots);
    // Ignore proxy variables: they are meant for the Internet and break loopback addresses.
    Ok(reqwest::Client::builder().no_proxy().tls_backend_preconfigured(tls))
}

/// Refuses to send data, or a token, in the clear when the user expects otherwise.
pub(super) fn check_encrypted(url: &str, settings: &Settings) -> Result<(), String> {
    // Only the parser that connects can say what the host is: `localhost:1@example.com` is not local.
    let parsed = Url::parse(url).ok();
    let host = parsed.as_ref().and_then(Url::host_str).unwrap_or_default();
    // Other names do not count, because they could resolve to anything.
    let is_local = host == "localhost" || ip_of(host).is_some_and(|ip| ip.is_loopback());
    let option = settings.certs_option;
    let advice = match (&settings.certs, &settings.token) {
        _ if url.starts_with("https://") => return Ok(()),
        (Some(_), _) => format!("use https://, or remove {option} and TROUPE_CERTS"),
        (None, Some(_)) if !is_local => {
            format!("to send a token, pass {option} with a directory that holds ca.crt")
        }
        (None, _) => return Ok(()),
    };
    Err(format!("{url} is not encrypted; {advice}"))
}

/// Follows a proxy's redirects only to addresses that the settings could name too.
pub(super) fn redirects(settings: &Settings) -> Policy {
    let settings = settings.clone();
    Policy::custom(move |attempt| {
        match check_encrypted(&attempt.url().origin().ascii_serialization(), &settings) {
            Ok(()) => Policy::default().redirect(attempt),
            Err(error) => attempt.error(format!("it was redirected, but {error}")),
        }
    })
}

#[cfg(test)]
mod tests;
