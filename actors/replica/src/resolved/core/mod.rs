//! The bookkeeping on both sides of resolved timestamps.
mod ledger;
mod promises;

pub use ledger::{Finding, Ledger};
pub use promises::Promises;

#[cfg(test)]
mod tests;
