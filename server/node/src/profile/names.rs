//! Names the functions in a profile.
//!
//! The build has only line tables, in which a function is `step<very::long::Type>` without its module.
//! Its file says more. Functions without line tables have their full path.
use std::path::Path;

/// The standard library is left out so that it counts towards its callers, and so is the sampling.
const HIDDEN_FILES: [&str; 5] =
    ["/rustc/", "/rust/deps/", "/rust/library/", "/backtrace-", "src/profile/heap.rs"];
const HIDDEN_NAMES: [&str; 9] =
    ["core::", "alloc::", "std::", "[", "str>", "hashbrown::", "backtrace::", "pprof::", "__rust"];

/// Returns how a profile shows a function, or `None` to leave it out.
pub(super) fn label(name: &str, file: Option<&Path>) -> Option<String> {
    let file = file.and_then(Path::to_str).unwrap_or_default();
    // A built-in type has no path, so its trait says whose function it is.
    let by_trait = name.split_once(" as ").filter(|(of, _)| !of.contains("::"));
    let path = by_trait.map_or(name, |(_, it)| it).trim_start_matches('<');
    let is_hidden = HIDDEN_FILES.iter().any(|part| file.contains(part))
        || HIDDEN_NAMES.iter().any(|start| path.starts_with(start));
    if is_hidden {
        return None;
    }
    let Some((folder, rest)) = file.rsplit_once("/src/") else { return Some(name.to_owned()) };
    Some(format!("{} ({}/src/{rest})", without_types(name), folder.rsplit('/').next()?))
}

/// Removes all that stands in angle brackets.
fn without_types(name: &str) -> String {
    let (mut depth, mut plain) = (0, name.replace("->", ""));
    plain.retain(|it| {
        depth += i32::from(it == '<') - i32::from(it == '>');
        depth == 0 && it != '>'
    });
    plain.replace("::::", "::").trim_matches(':').to_owned()
}

#[cfg(test)]
mod tests;
