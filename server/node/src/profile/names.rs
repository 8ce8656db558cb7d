//! Names the functions in a profile.
//!
//! The build has only line tables, in which a function is `step<very::long::Type>` without its module.
//! Its file says more. Functions without line tables have their full path.
use std::path::Path;

/// The standard library is left out so that it counts towards its callers, and so is the sampling.
const HIDDEN_FILES: [&str; 5] =
    ["/rustc/", "/rust/deps/", "/rust/library/", "/backtrace-", "src/profile/heap.rs"];
const HIDDEN_NAMES: [&str; 7] =
    ["core::", "alloc::", "std::", "hashbrown::", "backtrace::", "pprof::", "__rust"];

/// Returns how a profile shows a function, or `None` to leave it out.
pub(super) fn label(name: &str, file: Option<&Path>) -> Option<String> {
    let file = file.and_then(Path::to_str).unwrap_or_default();
    let path = name.trim_start_matches('<').trim_start_matches("T as ");
    let is_hidden = HIDDEN_FILES.iter().any(|part| file.contains(part))
        || HIDDEN_NAMES.iter().any(|start| path.starts_with(start));
    if is_hidden {
        return None;
    }
    let Some((folder, rest)) = file.rsplit_once("/src/") else { return Some(name.to_owned()) };
    let name = name.split('<').next().filter(|it| !it.is_empty()).unwrap_or(name);
    Some(format!("{name} ({}/src/{rest})", folder.rsplit('/').next()?))
}

#[cfg(test)]
mod tests;
