//! Logging to stderr: human-readable on a terminal, otherwise one JSON object per line.
use std::fmt::Write as _;
use std::io::IsTerminal;
use std::sync::{Arc, LazyLock, Mutex, OnceLock};
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::filter::ParseError;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Registry, reload};
use troupe_actors::runtime::env::Clock;
use troupe_actors::runtime::observe::log::{Level, LogRing};
use troupe_actors::runtime::real_env::SystemClock;
use troupe_config::{ConfigError, LogConfig, LogFormat};
use troupe_terminal::CliError;
use troupe_terminal::output::{Lossy, stderr_in_colour};

mod aliases;

static FILTER: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();

/// Sets up logging for this process. Only the first call takes effect.
///
/// # Errors
/// Fails if the log level is not a valid filter.
pub fn init(config: &LogConfig) -> Result<(), CliError> {
    let filter = filter(&config.level).map_err(|error| ConfigError::BadValue {
        origin: "configuration".to_owned(),
        key: "log.level".to_owned(),
        message: format!("`{}` is not a valid filter: {error}", config.level),
    })?;
    crate::sys::survive_large_files();
    let terminal = std::io::stderr().is_terminal();
    let human = match config.format {
        LogFormat::Auto => terminal,
        LogFormat::Human => true,
        LogFormat::Json => false,
    };
    let lines =
        tracing_subscriber::fmt::layer().with_writer(Mutex::new(Lossy::new(std::io::stderr())));
    let lines = match human {
        true => lines.with_ansi(stderr_in_colour()).with_target(false).boxed(),
        false => lines.json().flatten_event(true).with_current_span(false).boxed(),
    };
    let (filter, handle) = reload::Layer::new(filter);
    FILTER.get_or_init(|| handle);
    let set =
        Registry::default().with(filter).with(lines).with(Recent).with(WithoutFreeTail).try_init();
    if set.is_err() {
        tracing::debug!("logging is already set up");
    }
    Ok(())
}

fn filter(level: &str) -> Result<EnvFilter, ParseError> {
    // Libraries log only warnings and errors, unless the filter names them.
    let quiet = "raft_engine=warn,actix_server=warn,actix_http=warn,h2=warn,hyper=warn,tonic=warn";
    // actix logs every malformed request, and h2 every unexpected pong. Any client can send those.
    let silent = "actix_http::h1=off,h2::proto::ping_pong=off";
    // The library misreads a directive that follows a space.
    let level: String = level.split_whitespace().collect();
    let level = aliases::expand(&level);
    // A filter that names only modules must not hide the warnings of all others.
    EnvFilter::try_new(format!("warn,{quiet},{silent},{level}"))
}

/// Changes the log level of the running process.
pub(crate) fn set_level(level: &str) {
    match (FILTER.get(), filter(level)) {
        (Some(handle), Ok(filter)) => _ = handle.reload(filter),
        (_, Err(error)) => tracing::warn!(%error, level, "cannot change the log level"),
        (None, Ok(_)) => {}
    }
}

/// Returns the most recent lines of this process.
pub(crate) fn recent() -> Arc<LogRing> {
    static LINES: LazyLock<Arc<LogRing>> = LazyLock::new(Arc::default);
    LINES.clone()
}

/// Copies every line to [`recent`].
struct Recent;

impl<S: Subscriber> Layer<S> for Recent {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let level = match *event.metadata().level() {
            tracing::Level::ERROR => Level::Error,
            tracing::Level::WARN => Level::Warn,
            tracing::Level::INFO => Level::Info,
            _ => Level::Debug,
        };
        let (mut message, mut fields) = (String::new(), String::new());
        event.record(&mut |field: &Field, value: &dyn std::fmt::Debug| {
            // Writing to a `String` cannot fail.
            let _ = match field.name() {
                "message" => write!(message, "{value:?}"),
                name if name.starts_with("log.") => Ok(()),
                name => write!(fields, " {name}={value:?}"),
            };
        });
        recent().push(SystemClock.unix(), level, &(message + &fields));
    }
}

/// Suppresses the warning that raft-engine logs on nearly every start, when it truncates the
/// preallocated tail of its newest file. If truncation would lose entries, the node fails to start
/// with an error of its own.
struct WithoutFreeTail;

const FREE_TAIL: &str = "Truncating log file due to broken batch";

impl<S: Subscriber> Layer<S> for WithoutFreeTail {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let mut found = IsFreeTail(false);
        // Events from crates that use `log` have this target.
        if event.metadata().target() == "log" {
            event.record(&mut found);
        }
        !found.0
    }
}

struct IsFreeTail(bool);

impl Visit for IsFreeTail {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        self.0 |= field.name() == "message" && format!("{value:?}").starts_with(FREE_TAIL);
    }
}

#[cfg(test)]
mod tests;
