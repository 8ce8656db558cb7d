//! Human-readable views of traces.
//!
//! | file | subject |
//! |---|---|
//! | [`outline`] | selects the spans to show, omitting messages that only forward others |
//! | [`text`] | an indented tree with times, for terminals and bug reports |
//! | [`mermaid`] | a sequence diagram |
pub mod mermaid;
pub mod outline;
pub mod text;

#[cfg(test)]
mod tests;
