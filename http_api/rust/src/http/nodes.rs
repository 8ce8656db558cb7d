//! Chooses the node for each attempt: the same one until it fails, or until another is clearly nearer.
use super::request::ApiRequest;
use futures::future::select_ok;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

/// How much sooner than the current node another must answer to be preferred. With TLS, an answer takes three
/// round trips, and nodes count as far from 10 ms on.
const HEAD_START: Duration = Duration::from_millis(30);

/// The addresses of a cluster's nodes. There is at least one.
pub(super) struct Nodes {
    pub(super) urls: Vec<String>,
    current: AtomicUsize,
}

impl Nodes {
    pub(super) fn new(urls: Vec<String>) -> Self {
        Self { urls, current: AtomicUsize::new(0) }
    }

    pub(super) fn current(&self) -> usize {
        self.current.load(Relaxed)
    }

    /// Moves on from a node that has failed.
    pub(super) fn leave(&self, index: usize) {
        self.change(index, (index + 1) % self.urls.len());
    }

    /// Requests that fail together must not skip the next node.
    fn change(&self, from: usize, to: usize) {
        let _ = self.current.compare_exchange(from, to, Relaxed, Relaxed);
    }

    /// Changes to the node that first says that it is ready, if any does within `limit`.
    pub(super) async fn choose_nearest(&self, http: &reqwest::Client, limit: Duration) {
        let current = self.current();
        let probe = async |index: usize| {
            if index != current {
                tokio::time::sleep(HEAD_START).await;
            }
            // A node that is only live would refuse the request, and piped input cannot be sent twice.
            let request = http.get(ApiRequest::get("/readyz").url(&self.urls[index]));
            request.timeout(limit).send().await?.error_for_status()?.bytes().await.map(|_| index)
        };
        if self.urls.len() > 1
            && let Ok((nearest, _)) =
                select_ok((0..self.urls.len()).map(|index| Box::pin(probe(index)))).await
        {
            self.change(current, nearest);
        }
    }
}
