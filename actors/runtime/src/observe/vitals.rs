//! What only a node itself can know: how wrong its clock is, and when its certificate expires.
use crate::env::Env;
use serde::{Deserialize, Serialize};
use troupe_types::UnixMillis;

/// Returns when the node's current certificate became valid, and when it expires.
pub type CertificateDates = Box<dyn Fn() -> (UnixMillis, UnixMillis) + Send + Sync>;

/// A node's clock and certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vitals {
    /// How far the machine's clock is ahead of the cluster's time.
    pub clock_offset_ms: i64,
    /// From when and until when it is valid; `None` without TLS.
    pub certificate: Option<(UnixMillis, UnixMillis)>,
}

impl Vitals {
    /// Reads this node's vitals.
    #[must_use]
    pub fn of(env: &Env) -> Self {
        Self {
            clock_offset_ms: env.clock.cluster().map_or(0, |it| it.status().own_offset_ms),
            certificate: env.observer.certificate.get().map(|dates| dates()),
        }
    }
}
