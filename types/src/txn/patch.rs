//! Changes to the fields of a JSON document, and tests on them.
//!
//! A path is a JSON Pointer (RFC 6901), such as `/sizes/0`. Operands are JSON text, so that numbers
//! keep their digits. `troupe_coprocessor::patch` applies these types.
use super::session::Comparison;
use serde::{Deserialize, Serialize};

/// Operations on one document, which take effect in order, and all or not at all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Patch {
    pub ops: Vec<PatchOp>,
    /// Whether a missing key counts as `{}`.
    pub create: bool,
}

/// One operation of a [`Patch`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PatchOp {
    pub path: String,
    pub action: PatchAction,
}

/// What an operation does at its path. The first five are those of JSON Patch (RFC 6902).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PatchAction {
    /// Sets a field, or inserts an element into an array.
    Add(String),
    Remove,
    Replace(String),
    Move {
        from: String,
    },
    Copy {
        from: String,
    },
    /// Applies a JSON Merge Patch (RFC 7396) to an object.
    Merge(String),
    /// Adds to a number, without rounding.
    Increment {
        by: String,
        /// The number that a missing field counts as.
        default: Option<String>,
    },
    /// Fails the patch unless the test holds.
    Test(FieldTest),
}

/// A test on a field. A missing field satisfies only `Exists(false)` and [`Comparison::Ne`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FieldTest {
    Exists(bool),
    /// Any two values are equal or not. Only two numbers or two strings have an order.
    Compare(Comparison, String),
}

impl Patch {
    /// Returns the size of the paths and operands.
    #[must_use]
    pub fn approximate_bytes(&self) -> usize {
        let operands = |action: &PatchAction| match action {
            PatchAction::Add(text)
            | PatchAction::Replace(text)
            | PatchAction::Merge(text)
            | PatchAction::Move { from: text }
            | PatchAction::Copy { from: text } => text.len(),
            PatchAction::Increment { by, default } => {
                by.len() + default.as_ref().map_or(0, String::len)
            }
            PatchAction::Test(test) => test.approximate_bytes(),
            PatchAction::Remove => 0,
        };
        self.ops.iter().map(|op| op.path.len() + operands(&op.action)).sum()
    }
}

impl FieldTest {
    /// Returns the size of the operand.
    #[must_use]
    pub fn approximate_bytes(&self) -> usize {
        match self {
            Self::Exists(_) => 0,
            Self::Compare(_, operand) => operand.len(),
        }
    }
}
