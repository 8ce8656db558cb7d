//! Counts a client's connection against the limits, and closes it if the client stops reading or
//! loses its credentials.
use crate::call::Usage;
use crate::gateway::Shared;
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use tokio::sync::OwnedSemaphorePermit;
use troupe_actors::client::access::{Caller, Credential, Exceeded, Seat};
use troupe_actors::client::kv_service::ServiceError;
use troupe_actors::client::memory::MemoryShare;
use troupe_actors::transport::clients::Remote;
use troupe_types::Code;

pub(crate) struct Connection {
    /// Each response holds a clone until it has been written to the socket.
    unsent: Mutex<Arc<()>>,
    _place: OwnedSemaphorePermit,
    _seat: Option<Seat>,
}

pub(crate) fn rate_limited(exceeded: Exceeded) -> ServiceError {
    ServiceError::new(Code::RateLimited, exceeded.to_string())
}

impl Connection {
    pub(crate) fn of(remote: &Remote) -> Option<Arc<Self>> {
        remote.state.get()?.clone().downcast().ok()
    }

    /// Admits a connection on behalf of the `caller` of its first request.
    pub(crate) fn open(
        shared: &Arc<Shared>,
        remote: &Arc<Remote>,
        credential: &Credential,
        caller: &Caller,
    ) -> Result<Arc<Self>, ServiceError> {
        let full = |_| {
            ServiceError::new(
                Code::ServerBusy,
                "the node has too many connections (http.max-connections)",
            )
        };
        let _place = shared.connections.clone().try_acquire_owned().map_err(full)?;
        let _seat = match caller {
            Caller::User(account) => Some(Seat::take(account).map_err(rate_limited)?),
            Caller::Trusted | Caller::Anonymous => None,
        };
        if remote.state.set(Arc::new(Self { unsent: Mutex::default(), _place, _seat })).is_ok() {
            remote.admit();
            actix_rt::spawn(watch(
                Arc::downgrade(shared),
                Arc::downgrade(remote),
                credential.clone(),
            ));
        }
        Ok(Self::of(remote).expect("invariant: the state has just been set"))
    }

    /// Returns `data`, which holds `memory` and counts towards `usage` until it has been sent.
    pub(crate) fn track(
        &self,
        data: Vec<u8>,
        memory: Arc<MemoryShare>,
        usage: Option<Arc<Usage>>,
    ) -> Bytes {
        memory.hold(data.len() as u64);
        Bytes::from_owner(Unsent {
            data,
            _memory: memory,
            _usage: usage,
            _period: self.unsent.lock().clone(),
        })
    }
}

struct Unsent {
    data: Vec<u8>,
    _memory: Arc<MemoryShare>,
    _usage: Option<Arc<Usage>>,
    _period: Arc<()>,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// Closes the connection if a response stays unsent for a full period, or its credentials become invalid.
async fn watch(shared: Weak<Shared>, remote: Weak<Remote>, credential: Credential) -> Option<()> {
    let (env, period) =
        shared.upgrade().map(|it| (it.env().clone(), it.parts.config.limits.body_base))?;
    let mut earlier = Arc::new(());
    loop {
        env.spawner.sleep(period).await;
        let remote = remote.upgrade()?;
        if Arc::strong_count(&earlier) > 1
            || shared.upgrade()?.parts.access.caller(&credential, || env.clock.unix()).is_err()
        {
            remote.close();
            return None;
        }
        earlier = std::mem::take(&mut *Connection::of(&remote)?.unsent.lock());
    }
}
