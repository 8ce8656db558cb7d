//! Tracks clients that hold memory while the node waits for them to send a body or read a response.
//! When memory runs out, the client that has kept the node waiting longest is evicted.
use super::connection::Connection;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use troupe_actors::client::memory::MemoryShare;
use troupe_types::Moment;

/// A client must have stalled for at least this long before it can be evicted.
pub(crate) const EVICTION_GRACE: Duration = Duration::from_secs(1);

/// The start of the wait, and the address of the client's memory share.
type WaitKey = (Moment, usize);

struct Client {
    memory: Arc<MemoryShare>,
    /// The connection to close if a response is not being read. A body read aborts by itself.
    connection: Option<Arc<Connection>>,
}

/// Stalled clients, longest wait first.
#[derive(Default)]
pub(crate) struct Waiting(Mutex<BTreeMap<WaitKey, Client>>);

impl Waiting {
    /// Evicts the client that has stalled longest. Returns `false` if none is eligible.
    pub(crate) fn cut_off(&self, now: Moment) -> bool {
        let longest = {
            let mut clients = self.0.lock();
            let Some(first) = clients.first_entry() else { return false };
            let (since, _) = *first.key();
            if now.since(since) < EVICTION_GRACE {
                return false;
            }
            first.remove()
        };
        longest.memory.revoke();
        if let Some(connection) = longest.connection {
            connection.shut_down();
        }
        true
    }
}

/// A guard held while the node waits for a client.
pub(crate) struct Wait {
    waiting: Arc<Waiting>,
    since: WaitKey,
}

impl Wait {
    /// Starts a wait. Returns `None` if the client holds no memory, as eviction would free nothing.
    pub(crate) fn begin(
        waiting: &Arc<Waiting>,
        memory: &Arc<MemoryShare>,
        since: Moment,
        connection: Option<Arc<Connection>>,
    ) -> Option<Self> {
        if memory.bytes() == 0 {
            return None;
        }
        let since = (since, Arc::as_ptr(memory) as usize);
        waiting.0.lock().insert(since, Client { memory: memory.clone(), connection });
        Some(Self { waiting: waiting.clone(), since })
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        self.waiting.0.lock().remove(&self.since);
    }
}
