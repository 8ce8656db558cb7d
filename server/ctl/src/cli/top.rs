//! Arguments of `troupe top`.
use clap::Args;

/// Arguments of `troupe top`.
#[derive(Debug, Args)]
pub struct TopArgs {
    /// Show at most this many actors and Regions
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u8).range(1..=200))]
    pub limit: u8,
    /// Print the figures once and exit; the default unless the output is a terminal
    #[arg(long)]
    pub once: bool,
}
