//! The limits of Regions that [grow with the Stores](troupe_types::range_change::growth).
use super::SplitOptions;
use troupe_types::range_change::{SplitCause, growth};

impl SplitOptions {
    /// Returns these limits for Regions that may grow to `allowed_bytes`.
    #[must_use]
    pub fn grown(self, allowed_bytes: u64) -> Self {
        let factor = growth::factor(self.bytes, allowed_bytes);
        Self { bytes: self.bytes * factor, keys: self.keys.saturating_mul(factor), ..self }
    }

    /// Returns whether the limit in `cause` has risen since the split was planned.
    pub(in crate::split_check) fn outgrows(&self, cause: &SplitCause) -> bool {
        match *cause {
            SplitCause::Size { limit, .. } => limit < self.bytes,
            SplitCause::Keys { limit, .. } => limit < self.keys,
            _ => false,
        }
    }
}
