//! Connection and output options shared by the client commands.
use clap::{Args, ValueEnum, ValueHint};
use std::time::Duration;

/// Connection and output options.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Client options")]
pub struct ClientArgs {
    /// HTTP address of a node, or a comma-separated list of nodes to try in turn
    #[arg(
        long = "url",
        global = true,
        env = "TROUPE_URL",
        value_name = "URL,…",
        value_delimiter = ',',
        value_parser = node_url,
        value_hint = ValueHint::Url,
        default_value = "http://127.0.0.1:20180"
    )]
    pub urls: Vec<String>,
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
    /// Returns the URL of the node to try first.
    #[must_use]
    pub fn url(&self) -> &str {
        self.urls.first().map_or("", String::as_str)
    }
}

fn node_url(text: &str) -> Result<String, &'static str> {
    let url = text.trim();
    if url.is_empty() { Err("an address cannot be empty") } else { Ok(url.to_owned()) }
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
}
