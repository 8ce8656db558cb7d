//! Limits and timeouts for the network between nodes.
use super::http2::Limits;
use std::time::Duration;

/// The longest round trip for which the default window carries a gigabit per second.
const ROUND_TRIP_PER_WINDOW: Duration = Duration::from_millis(25);
/// Bounds the memory of a stream that is not being read, to 16 MiB by default.
const MAX_WINDOWS: u32 = 4;

/// Limits for the link to one remote node, enforced by its core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkOptions {
    /// Maximum number of queued Raft messages. Any more are dropped and counted.
    pub outbox_messages: usize,
    /// Maximum size of the Raft messages that all links to the node have queued. Each link may exceed
    /// it by one frame.
    pub outbox_bytes: usize,
    /// Maximum number of queued requests. Any more are rejected.
    pub waiting_calls: usize,
    /// Maximum number of messages or requests per frame.
    pub frame_items: usize,
    /// Maximum frame size. A larger item is sent in a frame of its own.
    pub frame_bytes: usize,
    /// Maximum number of frames buffered per stream. Further messages accumulate into larger frames.
    pub frames_ahead: usize,
    /// Backoff after the first lost connection. Doubles with each further loss.
    pub backoff_min: Duration,
    pub backoff_max: Duration,
    /// Minimum interval between unreachable reports for a Store.
    pub unreachable_interval: Duration,
}

impl Default for LinkOptions {
    fn default() -> Self {
        Self {
            outbox_messages: 16_384,
            outbox_bytes: 64 << 20,
            waiting_calls: 16_384,
            frame_items: 512,
            frame_bytes: 2 << 20,
            frames_ahead: 4,
            backoff_min: Duration::from_millis(100),
            backoff_max: Duration::from_secs(3),
            unreachable_interval: Duration::from_secs(1),
        }
    }
}

/// Connection settings for both client and server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransportOptions {
    pub link: LinkOptions,
    /// Timeout for establishing the TCP and HTTP/2 connection.
    pub connect_timeout: Duration,
    /// Idle time before a keepalive ping, and the timeout for its response.
    pub keepalive: Duration,
    /// HTTP/2 flow-control window per stream between near members. The connection window is a multiple of this.
    pub window_bytes: u32,
    /// Combined rate limit for all snapshots sent by this node.
    pub snapshot_bytes_per_s: u64,
    pub snapshot_chunk_bytes: usize,
    /// A snapshot transfer is aborted if it makes no progress for this long.
    pub snapshot_stall: Duration,
}

impl Default for TransportOptions {
    fn default() -> Self {
        Self {
            link: LinkOptions::default(),
            connect_timeout: Duration::from_secs(2),
            keepalive: Duration::from_secs(3),
            window_bytes: 4 << 20,
            snapshot_bytes_per_s: 100 << 20,
            snapshot_chunk_bytes: 1 << 20,
            snapshot_stall: Duration::from_secs(30),
        }
    }
}

impl TransportOptions {
    /// Returns the window of a stream to a member. At most one window is sent in each `round_trip`.
    pub(crate) fn window_for(&self, round_trip: Duration) -> u32 {
        let windows = (1..MAX_WINDOWS).find(|it| round_trip <= ROUND_TRIP_PER_WINDOW * *it);
        self.window_bytes.saturating_mul(windows.unwrap_or(MAX_WINDOWS))
    }
}

/// Server-side limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerOptions {
    /// Maximum number of connections that have not yet carried a member's or a known client's request.
    /// Some clients open a hundred before they use any.
    pub unverified_connections: usize,
    pub http2: Limits,
    /// An HTTP/1 connection is closed after this long without a request.
    pub http1_idle: Duration,
    /// Maximum number of concurrent requests per forwarding stream.
    pub calls_in_flight: usize,
    /// Maximum number of snapshots received concurrently. Others wait briefly or are rejected.
    pub snapshots_in_flight: usize,
    /// Upper bound on the timeout that a request may specify.
    pub max_call_timeout: Duration,
    /// The same connection settings as on the client.
    pub transport: TransportOptions,
}

impl Default for ServerOptions {
    fn default() -> Self {
        Self {
            unverified_connections: 512,
            http2: Limits::default(),
            http1_idle: Duration::from_secs(30),
            calls_in_flight: 4096,
            snapshots_in_flight: 32,
            max_call_timeout: Duration::from_secs(300),
            transport: TransportOptions::default(),
        }
    }
}
