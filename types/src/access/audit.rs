//! The kinds of events in the audit log.
use serde::{Deserialize, Serialize};

/// Why an event is recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AuditKind {
    /// A change to the cluster.
    Admin,
    /// A change that needs only the permission to administer some keys.
    KeyAdmin,
    /// The first use of a credential from an address within an hour.
    SignIn,
    Refusal,
}

impl AuditKind {
    /// The names of all kinds, in order.
    pub const NAMES: &[&str] = &["admin", "key_admin", "sign_in", "refusal"];

    /// Finds a kind by its name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        let all = [Self::Admin, Self::KeyAdmin, Self::SignIn, Self::Refusal];
        all.into_iter().find(|kind| Self::NAMES[*kind as usize] == name)
    }
}
