//! Constructors whose arguments only the server knows.
//!
//! `JobOut::new` describes a job, but this crate cannot name the type of a job. Such a method is
//! generic over its argument, and calls [`Convert`], which the gateway implements. The compiler
//! infers all parameters from that implementation, so callers never name them.
//!
//! These methods exist because they have been released. Write a new conversion as a function in the
//! gateway.

/// Builds `Self` from `Source`.
///
/// `Via` is a type of the implementing crate. Without it, the orphan rule would forbid an
/// implementation in which both `Self` and `Source` come from other crates.
pub trait Convert<Source, Via> {
    fn convert(source: Source) -> Self;
}
