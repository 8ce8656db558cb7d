//! Writes that depend on a key's value, which the Region's leader works out during the prewrite.
//!
//! The leader reads the key at the transaction's start timestamp, as the coordinator would have, and
//! then prewrites a plain value. A snapshot never changes, so every delivery of the prewrite reaches
//! the same result: a sum is never added twice, and a key whose condition is false is never locked.
use super::session::Condition;
use super::{MutationOp, TxnRow, eval};
use crate::ids::UnixMillis;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The length of the longest sum, −2^63.
const SUM_BYTES: usize = 20;

/// A change to one key that applies only if the key meets all the conditions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Formula {
    pub conditions: Vec<Condition>,
    pub effect: Effect,
}

/// What a [`Formula`] does to its key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Effect {
    /// Only locks the key.
    Keep,
    Put {
        value: Bytes,
        expires_at: Option<UnixMillis>,
    },
    Delete,
    /// Adds to a decimal integer, and keeps its expiry. A missing key counts as 0.
    Add(i64),
}

/// Why a [`Formula`] yields no write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decline {
    /// One of the key's conditions is false, and none of them is an error.
    Unmet,
    /// The coordinator must read the key itself: a number is invalid, a condition tests a field, or
    /// the tested value could expire before the commit.
    Unsuitable,
}

impl Formula {
    /// Returns the plain operation for a key whose value is `row`.
    ///
    /// # Errors
    /// See [`Decline`].
    pub fn evaluate(&self, row: Option<&TxnRow>) -> Result<MutationOp, Decline> {
        let mut is_met = true;
        for condition in &self.conditions {
            if matches!(condition, Condition::Field(..)) {
                return Err(Decline::Unsuitable);
            }
            is_met &= eval::holds(condition, row).map_err(|_| Decline::Unsuitable)?;
        }
        if !is_met {
            return Err(Decline::Unmet);
        }
        let expires_at = row.and_then(|row| row.expires_at);
        if expires_at.is_some() && !self.conditions.is_empty() {
            return Err(Decline::Unsuitable);
        }
        Ok(match self.effect.clone() {
            Effect::Keep => MutationOp::Lock,
            Effect::Put { value, expires_at } => MutationOp::Put { value, expires_at },
            Effect::Delete => MutationOp::Delete,
            Effect::Add(by) => {
                let value = eval::sum(row, by).map_err(|_| Decline::Unsuitable)?;
                MutationOp::Put { value, expires_at }
            }
        })
    }

    /// Returns whether [`Self::evaluate`] looks at the row's value.
    #[must_use]
    pub fn needs_value(&self) -> bool {
        let tests_value = |it: &Condition| matches!(it, Condition::Value(..) | Condition::Int(..));
        matches!(self.effect, Effect::Add(_)) || self.conditions.iter().any(tests_value)
    }

    /// Returns an upper bound on the values that the formula holds and writes.
    #[must_use]
    pub fn value_bytes(&self) -> usize {
        let written = match &self.effect {
            Effect::Keep | Effect::Delete => 0,
            Effect::Put { value, .. } => value.len(),
            Effect::Add(_) => SUM_BYTES,
        };
        let operand =
            |it: &Condition| if let Condition::Value(_, value) = it { value.len() } else { 0 };
        written + self.conditions.iter().map(operand).sum::<usize>()
    }
}
