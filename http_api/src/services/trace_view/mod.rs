//! Views of traces.
//!
//! | file | subject |
//! |---|---|
//! | [`outline`] | selects the spans to show, omitting messages that only forward others |
//! | [`text`] | an indented tree with times, for terminals and bug reports |
//! | [`mermaid`] | a sequence diagram |
//! | [`perfetto`], [`otlp`] | the formats of other tools |
pub mod mermaid;
pub mod otlp;
pub mod outline;
pub mod perfetto;
pub mod text;

#[cfg(test)]
mod tests;
