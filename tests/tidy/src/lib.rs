//! Source checks for problems that clippy cannot detect and reviewers tend to miss.
//!
//! | file | subject |
//! |---|---|
//! | [`source`] | finds files; blanks comments and strings so that rules see only code |
//! | [`rules`] | one function per rule: sources in, findings out |
//! | [`manifest`] | rules for `Cargo.toml` and `cargo metadata` |
//! | [`layers`] | the order of the modules inside a crate |
//! | [`messages`] | `docs/reference/messages.md` from the sources |
//! | [`codes`] | test coverage of transaction error codes |
//! | [`documents`] | functions and tests mentioned in the documentation |
//! | [`links`] | links between pages, and from code to pages |
//! | [`formats`] | the frozen types on disk and between nodes |
//! | [`sizes`] | file and function sizes: reported, never enforced |
//!
//! The rules run on this repository in `tests/tidy/tests/tidy.rs`, and on bad snippets in `tests.rs`.
pub mod codes;
pub mod documents;
pub mod formats;
pub mod layers;
pub mod links;
pub mod manifest;
pub mod messages;
pub mod rules;
pub mod sizes;
pub mod source;

use std::fmt;

/// A rule violation and its location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Relative to the repository root.
    pub path: String,
    /// One-based, or 0 for the whole file.
    pub line: usize,
    /// What is wrong, and what to do instead.
    pub problem: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.path, self.line, self.problem)
    }
}

/// Asserts that there are no findings.
///
/// # Panics
/// Panics with the findings, one per line.
pub fn assert_none(findings: &[Finding]) {
    let lines: Vec<String> = findings.iter().map(ToString::to_string).collect();
    assert!(lines.is_empty(), "{} findings:\n{}", lines.len(), lines.join("\n"));
}

#[cfg(test)]
mod tests;
