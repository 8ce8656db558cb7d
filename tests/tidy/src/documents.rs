//! Checks that the functions and tests mentioned in the documentation exist.
use super::Finding;
use super::source::Source;
use std::collections::BTreeSet;

/// Documents whose backquoted function names are checked.
const DOCUMENTS: [&str; 6] = [
    "docs/internals/threats.md",
    "docs/internals/extending.md",
    "docs/internals/invariants.md",
    "docs/internals/known-bugs.md",
    "docs/internals/testing.md",
    "docs/internals/tour.md",
];

/// Reports references to functions that do not exist.
#[must_use]
pub fn missing_functions(sources: &[Source]) -> Vec<Finding> {
    let rust = sources.iter().filter(|source| source.has_extension("rs"));
    let functions: BTreeSet<&str> = rust.flat_map(|source| functions(&source.text)).collect();
    let mut findings = Vec::new();
    for document in sources.iter().filter(|source| DOCUMENTS.contains(&source.path.as_str())) {
        for (i, line) in document.text.lines().enumerate() {
            let missing = names(line).filter(|name| !functions.contains(name));
            findings.extend(missing.map(|name| Finding {
                path: document.path.clone(),
                line: i + 1,
                problem: format!("there is no function `{name}`: was it renamed or removed?"),
            }));
        }
    }
    findings
}

fn functions(text: &str) -> impl Iterator<Item = &str> {
    text.split("fn ").skip(1).map(|after| {
        let end = after.find(|c: char| !is_name_char(c)).unwrap_or(after.len());
        &after[..end]
    })
}

/// Extracts function names from a line of Markdown: `a_test_without_its_module`, `module::one` or
/// `module::{one, another}`.
fn names(line: &str) -> impl Iterator<Item = &str> {
    line.split('`').skip(1).step_by(2).flat_map(|span| {
        let (last, min_underscores) = match span.rsplit_once("::") {
            Some((_, last)) => (last, 1),
            // Shorter names may also be fields, settings and codes.
            None => (span, 3),
        };
        let names = last.trim_matches(['{', '}']).split(", ");
        names.filter(move |name| {
            name.chars().all(is_name_char) && name.matches('_').count() >= min_underscores
        })
    })
}

fn is_name_char(c: char) -> bool {
    c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_'
}
