//! Checks `log.level`. The logging library takes any word for the name of a module, so a misspelt level
//! would turn logging off.

const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

/// Returns why `filter` would not do what it seems to say.
pub(crate) fn problem(filter: &str) -> Option<String> {
    let mut parts = filter.split(',').map(str::trim).filter(|part| !part.is_empty()).peekable();
    let wrong = if parts.peek().is_some() { parts.find(|part| !is_directive(part))? } else { "" };
    Some(format!(
        "must be a level ({}), or a list such as `info,troupe_actors=debug`, not `{wrong:.64}`",
        LEVELS.join(", ")
    ))
}

pub(crate) fn has_no_directive(filter: &str) -> bool {
    !filter.split(',').map(str::trim).any(is_directive)
}

fn is_directive(part: &str) -> bool {
    match part.rsplit_once('=').filter(|_| !part.ends_with(']')) {
        Some((target, level)) => is_target(target) && is_level(level),
        // A target alone means `trace`, but only if it cannot be a misspelt level.
        None if part.contains(['_', ':', '[']) || matches!(part, "troupe" | "raft") => {
            is_target(part)
        }
        None => is_level(part),
    }
}

fn is_level(text: &str) -> bool {
    LEVELS.iter().any(|level| level.eq_ignore_ascii_case(text))
        || text.parse().is_ok_and(|number: usize| number < LEVELS.len())
}

/// Accepts the path of a module, which a span or a field in brackets may follow.
fn is_target(text: &str) -> bool {
    let is_name = |name: &str| {
        name.starts_with(|c: char| c.is_ascii_lowercase())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    let is_path = |path: &str| path.split("::").all(is_name);
    let Some((path, selector)) = text.strip_suffix(']').and_then(|it| it.split_once('[')) else {
        return is_path(text);
    };
    let field = selector.strip_prefix('{').and_then(|it| it.strip_suffix('}'));
    let selects = match field.and_then(|field| field.split_once('=')) {
        Some((name, value)) => is_name(name) && value.chars().all(char::is_alphanumeric),
        None => is_name(field.unwrap_or(selector)),
    };
    selects && (path.is_empty() || is_path(path))
}
