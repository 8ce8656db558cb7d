//! Exhaustive models of the rules in ADR 33. Each must fail if one of its rules is left out.
mod leader;
mod replica;

use crate::model::explore;
