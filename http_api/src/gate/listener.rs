//! Closes the listening socket without losing a request.
//!
//! The kernel completes handshakes by itself, and resets the connections that are still queued when
//! the socket closes. Their clients have sent their requests by then, and cannot know the outcome.
use actix_web::dev::ServerHandle;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use socket2::SockRef;
use std::net::{Shutdown, TcpListener};
use std::time::Duration;

/// Time for the handshakes that have begun to complete.
const HANDSHAKE_TIME: Duration = Duration::from_millis(100);
/// A server that is at its limit of connections may never empty the queue.
const MAX_WAITS: usize = 10;

/// Lets `server` accept what is queued at `listener`, and refuses all later connections.
pub(crate) async fn close(listener: &TcpListener, server: &ServerHandle) {
    #[cfg(target_os = "linux")]
    ignore_new_handshakes(listener);
    for _ in 0..MAX_WAITS {
        tokio::time::sleep(HANDSHAKE_TIME).await;
        let at_once = Timespec { tv_sec: 0, tv_nsec: 0 };
        if poll(&mut [PollFd::new(listener, PollFlags::IN)], Some(&at_once)) == Ok(0) {
            break;
        }
    }
    server.pause().await;
    // If the system cannot do this, the socket closes with the server.
    let _ = SockRef::from(listener).shutdown(Shutdown::Read);
}

/// Drops SYN packets. Their clients repeat them a second later, and are then refused.
#[cfg(target_os = "linux")]
fn ignore_new_handshakes(listener: &TcpListener) {
    use socket2::SockFilter;
    // Classic BPF, which sees a packet from its TCP header onwards.
    const LOAD_BYTE: u16 = 0x30;
    const JUMP_IF_SET: u16 = 0x45;
    const KEEP_BYTES: u16 = 0x06;
    const FLAGS_OFFSET: u32 = 13;
    const SYN: u32 = 0x02;
    let filter = [
        SockFilter::new(LOAD_BYTE, 0, 0, FLAGS_OFFSET),
        SockFilter::new(JUMP_IF_SET, 0, 1, SYN),
        SockFilter::new(KEEP_BYTES, 0, 0, 0),
        SockFilter::new(KEEP_BYTES, 0, 0, u32::MAX),
    ];
    if let Err(error) = SockRef::from(listener).attach_filter(&filter) {
        tracing::info!(%error, "cannot hold new connections back; the last ones may be reset");
    }
}
