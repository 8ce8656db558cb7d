//! The settings of a client.
use crate::client::Client;
use crate::error::{Error, Result};
use crate::http::{Connection, Notice, Patience, Settings, with_http_port};
use reqwest::Url;
use std::env;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Sets up a [`Client`].
#[must_use]
pub struct Builder {
    urls: String,
    token: Option<String>,
    certs: Option<PathBuf>,
    timeout: Duration,
    attempt_timeout: Duration,
    on_notice: Arc<dyn Fn(Notice<'_>) + Send + Sync>,
}

impl Builder {
    /// Starts with the addresses of some nodes, separated by commas. The default port is 20180.
    pub fn new(urls: impl Into<String>) -> Self {
        Self {
            urls: urls.into(),
            token: None,
            certs: None,
            timeout: Duration::from_secs(30),
            attempt_timeout: Duration::from_secs(10),
            on_notice: Arc::new(|_| {}),
        }
    }

    /// Starts with `TROUPE_URL`, `TROUPE_TOKEN` and `TROUPE_CERTS`, as the `troupe` command does.
    pub fn from_env() -> Self {
        let variable = |name| env::var(name).ok().filter(|text| !text.is_empty());
        let certs = env::var_os("TROUPE_CERTS").filter(|folder| !folder.is_empty());
        let urls = variable("TROUPE_URL").unwrap_or_else(|| "127.0.0.1".to_owned());
        Self { token: variable("TROUPE_TOKEN"), certs: certs.map(Into::into), ..Self::new(urls) }
    }

    /// Signs in with a token. Without [`Builder::certs`], it is sent only to loopback addresses.
    pub fn token(self, token: impl Into<String>) -> Self {
        Self { token: Some(token.into()), ..self }
    }

    /// Uses TLS. The directory holds `ca.crt`, and may hold `client.crt` and `client.key` to sign in with.
    pub fn certs(self, folder: impl Into<PathBuf>) -> Self {
        Self { certs: Some(folder.into()), ..self }
    }

    /// Sets how long a call is retried. Default: 30 seconds.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets how long a node may work on a request before the next is tried. Default: 10 seconds. A node
    /// gives up after a minute at most.
    pub fn attempt_timeout(self, attempt_timeout: Duration) -> Self {
        Self { attempt_timeout, ..self }
    }

    /// Calls `log` for every retry, and for each warning about a query.
    pub fn on_notice(self, log: impl Fn(Notice<'_>) + Send + Sync + 'static) -> Self {
        Self { on_notice: Arc::new(log), ..self }
    }

    /// Checks the settings, but does not connect yet.
    pub fn build(self) -> Result<Client> {
        let Self { urls, token, certs, timeout, attempt_timeout, on_notice } = self;
        if timeout.is_zero() || attempt_timeout.is_zero() {
            return Err(Error::Invalid("a timeout cannot be zero".to_owned()));
        }
        let urls = urls.split(',').map(|node| full_url(node.trim(), certs.is_some()));
        let urls = urls.collect::<Result<_, _>>().map_err(Error::Invalid)?;
        let patience = Patience::Until { timeout, attempt_timeout };
        let settings =
            Settings { urls, token, certs, certs_option: "`certs`", patience, on_notice };
        Ok(Client::on(Connection::new(settings).map_err(Error::Invalid)?, timeout, attempt_timeout))
    }
}

fn full_url(node: &str, has_certs: bool) -> Result<String, String> {
    // The message leaves out such an address, which may hold a secret.
    if node.contains(['@', '?', '#']) {
        return Err("a node's address cannot have a user, a password or a query".to_owned());
    }
    let scheme = if has_certs { "https" } else { "http" };
    let url = with_http_port(node);
    let url = if url.contains("://") { url } else { format!("{scheme}://{url}") };
    match Url::parse(&url).as_ref().map(Url::scheme) {
        Ok("https") if !has_certs => {
            Err(format!("{url} needs `certs`, a directory that holds ca.crt"))
        }
        Ok("http" | "https") => Ok(url),
        _ => Err(format!("`{node}` is not a node's address, such as 127.0.0.1:20180")),
    }
}
