//! Parses the transaction settings in request bodies.
use crate::error::Problem;
use crate::gate::call::read_wait;
use crate::json::strict::not_one_of;
use std::time::Duration;
use troupe_types::to_millis;
use troupe_types::txn::session::{CommitProtocol, TxnIsolation, TxnMode, TxnSettings};

/// Maximum lock wait, which is longer than any request may last.
const WAIT_MAX: Duration = Duration::from_secs(3600);

/// Transaction settings as given in a request body.
#[derive(Debug, Default)]
pub struct SettingsIn {
    pub mode: Option<String>,
    pub isolation: Option<String>,
    /// Name of the commit protocol.
    pub commit: Option<String>,
    /// How long to wait for locks.
    pub lock_wait: Option<String>,
}

impl SettingsIn {
    /// Parses the settings, using defaults for any that are missing.
    ///
    /// # Errors
    /// `BAD_PARAMETER`.
    pub fn read(&self) -> Result<TxnSettings, Problem> {
        let mode = choice("mode", self.mode.as_deref(), &["optimistic", "pessimistic"])?;
        let isolation = ["snapshot", "serializable"];
        let isolation = choice("isolation", self.isolation.as_deref(), &isolation)?;
        let commit = choice("commit", self.commit.as_deref(), &["auto", "async", "two_phase"])?;
        let wait = self.lock_wait.as_deref().map(|text| wait_ms("lock_wait", text));
        Ok(TxnSettings {
            mode: [TxnMode::Optimistic, TxnMode::Pessimistic][mode],
            isolation: [TxnIsolation::Snapshot, TxnIsolation::Serializable][isolation],
            commit: [CommitProtocol::Auto, CommitProtocol::Async, CommitProtocol::TwoPhase][commit],
            lock_wait_ms: wait.transpose()?,
        })
    }
}

/// Returns the index of `text` in `names`, or 0 if it was not given.
fn choice(name: &str, text: Option<&str>, names: &[&str]) -> Result<usize, Problem> {
    let Some(text) = text else { return Ok(0) };
    let found = names.iter().position(|known| *known == text);
    found.ok_or_else(|| not_one_of(name, text, names))
}

/// Parses a lock wait as milliseconds; 0 means do not wait.
///
/// # Errors
/// `BAD_PARAMETER`.
pub fn wait_ms(name: &str, text: &str) -> Result<u64, Problem> {
    let wait = read_wait(name, text)?;
    if wait > WAIT_MAX {
        return Err(Problem::bad_parameter(name, format!("`{name}` must be at most 1h")));
    }
    Ok(to_millis(wait))
}
