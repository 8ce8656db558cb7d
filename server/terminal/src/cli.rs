//! The arguments that several programs share.
use clap::{Args, ValueEnum, ValueHint};
use std::path::PathBuf;
use std::time::Duration;

/// Connection and output options.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Client options")]
pub struct ClientArgs {
    /// HTTP address of a node, or a comma-separated list of nodes to choose from
    #[arg(
        long = "url",
        global = true,
        env = "TROUPE_URL",
        value_name = "URL,…",
        value_delimiter = ',',
        value_parser = node_url,
        value_hint = ValueHint::Url,
        default_value = "127.0.0.1:20180"
    )]
    pub urls: Vec<String>,
    /// Connect with TLS, using ca.crt, and client.crt and client.key if present, from this directory [env: TROUPE_CERTS]
    #[arg(long, global = true, value_name = "DIR")]
    pub certs: Option<PathBuf>,
    /// Sign in with this token; prefer the variable, because `ps` shows arguments [env: TROUPE_TOKEN]
    #[arg(long, global = true)]
    pub token: Option<String>,
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value_t)]
    pub output: OutputFormat,
    /// Print an equivalent curl command instead of sending the request
    #[arg(long, global = true)]
    pub show_curl: bool,
    /// Skip the confirmation prompt for irreversible operations
    #[arg(short, long, global = true)]
    pub yes: bool,
    /// Give up after this time, e.g. 250ms or 30s
    #[arg(long, global = true, value_parser = troupe_config::units::duration::from_text)]
    pub timeout: Option<Duration>,
}

impl ClientArgs {
    /// Applies `TROUPE_CERTS` and `TROUPE_TOKEN`, and gives each address a scheme. If clap read those
    /// variables, they would also reach `troupe start`, which needs a node's files and a join token instead.
    #[must_use]
    pub fn complete(mut self) -> Self {
        let variable = std::env::var_os("TROUPE_CERTS").filter(|folder| !folder.is_empty());
        self.certs = self.certs.or(variable.map(PathBuf::from));
        self.token =
            self.token.or_else(|| std::env::var("TROUPE_TOKEN").ok()).filter(|it| !it.is_empty());
        let scheme = if self.certs.is_some() { "https://" } else { "http://" };
        for url in self.urls.iter_mut().filter(|url| !url.contains("://")) {
            url.insert_str(0, scheme);
        }
        self
    }
}

fn node_url(text: &str) -> Result<String, &'static str> {
    let url = text.trim();
    if url.is_empty() {
        Err("an address cannot be empty")
    } else {
        Ok(crate::address::with_http_port(url))
    }
}

/// The format of a command's output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    /// Human-readable columns
    #[default]
    Table,
    /// One JSON document
    Json,
    /// One JSON object per line
    Ndjson,
    /// Comma-separated values; for `query` and `kv export`
    Csv,
}

/// One of the two independent spaces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum SpaceName {
    /// Transactional keys with versions, /v1/kv
    #[default]
    Kv,
    /// Plain keys without versions, /v1/raw
    Raw,
}

impl SpaceName {
    /// Returns the name used in API paths and parameters.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Kv => "kv",
            Self::Raw => "raw",
        }
    }
}

/// A key range; by default, the whole space.
#[derive(Clone, Debug, Default, Args)]
pub struct RangeArgs {
    /// Keys with this prefix
    #[arg(long, conflicts_with_all = ["start", "end"])]
    pub prefix: Option<String>,
    /// Start of the range, inclusive
    #[arg(long)]
    pub start: Option<String>,
    /// End of the range, exclusive
    #[arg(long)]
    pub end: Option<String>,
}

/// The arguments of `troupe recover give-up`.
#[derive(Debug, Args)]
pub struct GiveUpArgs {
    /// Confirm that these Stores are lost for good, e.g. 3,4
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    pub stores: Vec<u64>,
    /// Show what would be lost, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}
