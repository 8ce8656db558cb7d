//! Transactions in one request.
use crate::client::{Client, post};
use crate::condition::Condition;
use crate::error::Result;
use crate::step::{Step, StepResult};
use serde::Deserialize;
use troupe_json::txn::numbers::DecimalIn;
use troupe_json::txn::request::TxnBody;

/// Conditions, with the steps to run if they all hold, and those to run if not.
#[derive(Debug, Default)]
#[must_use]
pub struct Txn(pub TxnBody);

impl Txn {
    /// Starts a transaction without conditions or steps.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a condition.
    pub fn when(mut self, condition: Condition) -> Self {
        self.0.conditions.push(condition.0);
        self
    }

    /// Adds a step that runs if all conditions hold.
    pub fn then(mut self, step: Step) -> Self {
        self.0.then.push(step.0);
        self
    }

    /// Adds a step that runs if a condition does not hold.
    pub fn otherwise(mut self, step: Step) -> Self {
        self.0.otherwise.push(step.0);
        self
    }
}

/// The outcome of a [`Txn`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TxnResult {
    /// Whether the conditions held. A false condition is not an error.
    pub succeeded: bool,
    /// The version of everything that the transaction wrote, if it wrote anything.
    pub version: Option<u64>,
    /// One result for each step that ran.
    pub results: Vec<StepResult>,
}

impl Client {
    /// Runs a transaction in one request, which takes effect once however often it is sent.
    pub async fn txn(&self, txn: &Txn) -> Result<TxnResult> {
        #[derive(Deserialize)]
        struct Reply {
            succeeded: bool,
            version: Option<DecimalIn>,
            results: Vec<StepResult>,
        }
        let Reply { succeeded, version, results } =
            self.send_keyed(post("/v1/txn", &txn.0)?).await?;
        Ok(TxnResult { succeeded, version: version.map(|version| version.0), results })
    }
}
