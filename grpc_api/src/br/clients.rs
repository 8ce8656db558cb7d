//! The clients of the buckets in use. A new one loads certificates, connects and fetches credentials,
//! which takes longer than most files do.
//!
//! A bucket's name is enough to tell clients apart, because a request chooses neither the server nor
//! the credentials.
use super::Result;
use object_store::ObjectStore;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use troupe_jobs::Bucket;
use troupe_types::Moment;

pub(super) const MAX_CLIENTS: usize = 16;
/// A client renews its tokens, but only a new one notices that a file of keys has been replaced.
pub(super) const MAX_AGE: Duration = Duration::from_secs(600);

#[derive(Clone)]
pub(super) struct Client {
    pub(super) store: Arc<dyn ObjectStore>,
    /// Whether the bucket has accepted a file. If so, silence is an outage and not a wrong setting.
    pub(super) has_worked: Arc<AtomicBool>,
}

impl Client {
    pub(super) fn new(store: Box<dyn ObjectStore>) -> Self {
        Self { store: store.into(), has_worked: Arc::default() }
    }
}

/// Holds each client with the time at which it was built. The one that was used last is at the back.
#[derive(Default)]
pub(super) struct Clients(Mutex<VecDeque<(Bucket, Client, Moment)>>);

impl Clients {
    /// Returns the client of `bucket`. Other callers wait while `build` makes a new one.
    pub(super) fn get(
        &self,
        bucket: &Bucket,
        now: Moment,
        build: impl FnOnce() -> Result<Box<dyn ObjectStore>>,
    ) -> Result<Client> {
        let mut all = self.0.lock();
        let known = all.iter().position(|(it, ..)| it == bucket).and_then(|at| all.remove(at));
        let (client, built_at) = match known {
            Some((_, client, built_at)) if now.since(built_at) < MAX_AGE => (client, built_at),
            Some((_, old, _)) => (Client { store: build()?.into(), ..old }, now),
            None => (Client::new(build()?), now),
        };
        if all.len() == MAX_CLIENTS {
            all.pop_front();
        }
        all.push_back((bucket.clone(), client.clone(), built_at));
        Ok(client)
    }
}
