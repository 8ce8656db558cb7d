//! Serves requests for metrics. They skip admission control, so they need limits of their own.
use crate::error::Problem;
use crate::gate::answer::offload_with;
use crate::gate::call::Call;
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// A waiting request's connection cannot be evicted, so this must stay well below the number of
/// connections that are reserved for probes.
const MAX_SCRAPES: usize = 8;

/// The requests for metrics that are in progress.
pub struct Scrapes {
    places: Semaphore,
    /// Separate from other offloaded work, so that neither holds up the other.
    pub(crate) rendering: Arc<Semaphore>,
    latest: Mutex<Option<Bytes>>,
}

impl Default for Scrapes {
    fn default() -> Self {
        let (places, rendering) = (Semaphore::new(MAX_SCRAPES), Arc::new(Semaphore::new(1)));
        Self { places, rendering, latest: Mutex::default() }
    }
}

impl Scrapes {
    /// Renders the metrics on another thread. If too many requests are waiting for that, returns the
    /// latest result instead, so that monitoring keeps working during a flood.
    pub async fn text(&self, call: &Call) -> Result<Bytes, Problem> {
        let Ok(_place) = self.places.try_acquire() else {
            let busy = || call.state.admission.refuse("requests for metrics", MAX_SCRAPES as u64);
            return self.latest.lock().clone().ok_or_else(busy);
        };
        let state = call.state.clone();
        let render = move || Ok(Bytes::from(state.metrics.render(&state)));
        let text = offload_with(&self.rendering, call, render).await?;
        *self.latest.lock() = Some(text.clone());
        crate::problems::refresh(&call.state);
        Ok(text)
    }
}
