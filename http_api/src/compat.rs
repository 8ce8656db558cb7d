//! Methods that released versions offer and that the gateway itself no longer calls.
use crate::metrics::Metrics;
use crate::routes;
use crate::services::scrapes;
use crate::state::HttpState;

impl Metrics {
    /// Registers the metrics for every operation.
    ///
    /// # Errors
    /// Fails if two metrics have the same name, which is a bug.
    pub fn new() -> Result<Self, prometheus::Error> {
        Self::of(&routes::all())
    }

    /// Renders all metrics in the Prometheus text format.
    #[must_use]
    pub fn render(&self, state: &HttpState) -> String {
        scrapes::render(self, state)
    }
}
