//! Limits the connections that have not yet carried a member's or a known client's request.
//!
//! A new connection closes the oldest, so that a node gets in however many clients wait. Closed ones
//! count until their descriptors are free.
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::net::{Shutdown, TcpStream};
use std::os::fd::AsFd;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// The time that a connection has to identify itself, however many others arrive.
const GRACE: Duration = Duration::from_millis(50);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Default)]
pub(super) struct UnverifiedConnections(Mutex<Lists>);

#[derive(Default)]
struct Lists {
    /// Oldest first.
    open: VecDeque<(Instant, Weak<TcpStream>)>,
    closing: Vec<Weak<TcpStream>>,
}

impl UnverifiedConnections {
    /// Waits until a connection can be added, with at most `limit` open and a quarter as many closing.
    pub(super) async fn until_room(&self, limit: usize) {
        while !self.has_room(limit) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn has_room(&self, limit: usize) -> bool {
        let Lists { open, closing } = &mut *self.0.lock();
        open.retain(|(_, it)| it.strong_count() > 0);
        closing.retain(|it| it.strong_count() > 0);
        let is_due = open.front().is_none_or(|(since, _)| since.elapsed() >= GRACE);
        open.len() < limit || (is_due && closing.len() < (limit / 4).max(1))
    }

    /// Adds a new connection, which counts until the returned handle is removed or dropped. If
    /// there are too many, the oldest is shut down.
    ///
    /// # Errors
    /// Fails if the process is out of file descriptors.
    pub(super) fn add(&self, socket: impl AsFd, limit: usize) -> std::io::Result<Arc<TcpStream>> {
        let handle = Arc::new(socket.as_fd().try_clone_to_owned()?.into());
        let Lists { open, closing } = &mut *self.0.lock();
        open.retain(|(_, it)| it.strong_count() > 0);
        open.push_back((Instant::now(), Arc::downgrade(&handle)));
        if open.len() > limit
            && let Some(oldest) = open.pop_front().and_then(|(_, it)| it.upgrade())
        {
            // Fails only if the connection is already closed.
            let _ = oldest.shutdown(Shutdown::Both);
            closing.push(Arc::downgrade(&oldest));
        }
        Ok(handle)
    }

    pub(super) fn remove(&self, handle: &Arc<TcpStream>) {
        self.0.lock().open.retain(|(_, other)| other.as_ptr() != Arc::as_ptr(handle));
    }
}
