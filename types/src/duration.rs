//! Durations as text, for settings and for the API.
use std::time::Duration;

/// Formats a duration without spaces, such as `1m30s`.
#[must_use]
pub fn to_text(duration: Duration) -> String {
    // humantime's months have 30.44 days.
    let days = duration.as_secs() / 86_400;
    if days > 30 && duration == Duration::from_secs(days * 86_400) {
        return format!("{days}d");
    }
    humantime::format_duration(duration).to_string().replace(' ', "")
}

/// Parses a duration such as `250ms` or `1m30s`.
///
/// # Errors
/// Returns a user-facing message if `text` is not a duration.
pub fn from_text(text: &str) -> Result<Duration, String> {
    sum_parts(text).map_err(|error| {
        format!("`{text}` is not a duration: {error}; use a value such as 250ms, 10s or 5m")
    })
}

/// `humantime` can panic if the sum overflows, so it gets one part at a time.
fn sum_parts(mut text: &str) -> Result<Duration, humantime::DurationError> {
    let mut sum = Duration::ZERO;
    loop {
        let unit = text.find(char::is_alphabetic).unwrap_or(text.len());
        let next = text[unit..].find(|it: char| it.is_ascii_digit());
        let (part, rest) = text.split_at(next.map_or(text.len(), |at| unit + at));
        let more = sum.checked_add(humantime::parse_duration(part)?);
        (sum, text) = (more.ok_or(humantime::DurationError::NumberOverflow)?, rest);
        if text.is_empty() {
            return Ok(sum);
        }
    }
}
