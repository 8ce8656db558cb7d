//! Request limits and HTTP gateway settings.
use crate::table::section;
use crate::units::ByteSize;
use std::time::Duration;

section! {
    /// Limits per request and across all requests. Sizes are in decoded bytes.
    LimitsConfig as "limits" {
        /// Maximum size of a key. Up to 64KiB.
        key: ByteSize = ByteSize::kib(8),
        /// Maximum size of a value. Up to 127MiB. The limits that must be larger rise with it, unless you set them.
        value: ByteSize = ByteSize::kib(7936),
        /// Maximum number of keys or items in a batch.
        batch_keys: usize = 1024,
        /// Maximum size of the keys and values in a batch.
        batch_bytes: ByteSize = ByteSize::mib(8),
        /// Maximum size of the keys and values that a batch or a transaction's steps may read. In a
        /// transaction, each row counts an extra 128 bytes. Scans are paginated instead. Also the
        /// memory in which a query may sort or group. Between `value` and 128MiB.
        /// Over TiKV's protocol, it applies only to users with limits.
        read_bytes: ByteSize = ByteSize::mib(32),
        /// Default number of rows per scan page.
        scan_rows_default: usize = 100,
        /// Maximum number of rows per scan page.
        scan_rows_max: usize = 10_000,
        /// A scan page ends once its keys and values reach this size; the last row may exceed it.
        /// Each row counts an extra 128 bytes.
        scan_bytes: ByteSize = ByteSize::mib(8),
        /// Maximum number of rows that a query may scan.
        query_rows: u64 = 100_000_000,
        /// Maximum size of the keys and values that a query may scan.
        query_bytes: ByteSize = ByteSize::mib(32 << 10),
        /// Maximum number of transaction conditions and steps per request.
        txn_ops: usize = 4096,
        /// Maximum size of a transaction's keys and values per request. Up to 128MiB.
        txn_bytes: ByteSize = ByteSize::mib(16),
        /// Maximum size of the keys and values that an interactive transaction writes, and of the keys that a
        /// serializable one reads.
        txn_session_bytes: ByteSize = ByteSize::mib(64),
        /// Default idle timeout: an interactive transaction is rolled back after this long without
        /// a request.
        #[serde(with = "crate::units::duration")]
        txn_idle: Duration = Duration::from_secs(30),
        /// Maximum idle timeout that a transaction may request.
        #[serde(with = "crate::units::duration")]
        txn_idle_max: Duration = Duration::from_secs(600),
        /// Maximum number of open interactive transactions per node. At the limit, beginning a new
        /// one rolls back the longest-idle one; if none has been idle for `txn-idle`, the new one
        /// is rejected as busy.
        txn_open: usize = 256,
        /// Maximum total size of a node's open interactive transactions, counted as for
        /// `txn-session-bytes`. At the limit, steps that need more memory are rejected as busy. At
        /// least `txn-session-bytes`.
        /// Sized for the node.
        txn_open_bytes: ByteSize = ByteSize::mib(256),
        /// Maximum size of a non-streamed HTTP body or of a TiKV request. At least `batch-bytes`, and at least 4/3 of
        /// `txn-bytes` to allow for base64.
        body: ByteSize = ByteSize::mib(24),
        /// Maximum size of an import line. At least 2 * (`key` + `value`) + 4KiB, to allow for hex
        /// encoding and escapes.
        import_line: ByteSize = ByteSize::mib(16),
        /// Default request timeout.
        #[serde(with = "crate::units::duration")]
        deadline_default: Duration = Duration::from_secs(10),
        /// Maximum timeout that a request may specify.
        #[serde(with = "crate::units::duration")]
        deadline_max: Duration = Duration::from_secs(60),
        /// Time allowed for a client to send a request body or receive a response. Large bodies get
        /// extra time according to `body-min-rate`.
        #[serde(with = "crate::units::duration")]
        body_base: Duration = Duration::from_secs(10),
        /// Minimum rate at which a client must send or receive, in bytes per second. At least 1.
        body_min_rate: ByteSize = ByteSize::kib(64),
        /// How long a client may stop reading an export, as a pager does. After one second, the
        /// export may be cut short if another client needs the connection.
        #[serde(with = "crate::units::duration")]
        export_pause: Duration = Duration::from_secs(600),
        /// Maximum number of concurrent requests per node; further ones are rejected as busy.
        in_flight_requests: usize = 4096,
        /// Memory budget shared by all requests: bodies, rows read, single-request transactions,
        /// and responses not yet delivered. When it runs out, large reads wait and other requests
        /// are rejected as busy, unless they need 64KiB or less. Requests waiting for locks may
        /// hold a quarter of the budget. At least `body`, and at least 4/3 of `read-bytes` to allow
        /// for base64. One response to a TiKV client at a time may take up to four times as much.
        /// Sized for the node.
        in_flight_bytes: ByteSize = ByteSize::mib(256),
        /// The p99 latency that this node's clients tolerate during an import, restore or index build.
        /// Such work slows down to keep it, but to no less than a quarter of the time.
        #[serde(with = "crate::units::duration")]
        bulk_latency: Duration = Duration::from_millis(50),
    }
}

section! {
    /// HTTP gateway.
    HttpConfig as "http" {
        /// Number of HTTP worker threads. 1 to 256.
        /// Sized for the node.
        workers: usize = 2,
        /// Maximum number of connections per worker. At the limit, a new connection evicts one that
        /// is idle or whose client has stalled for a second. If all are busy, 16 more are accepted,
        /// 4 per address; beyond that, only `/livez`, `/readyz` and `/metrics` are served.
        /// TiKV's clients may have as many connections to a node as one worker.
        /// A low limit on open files reduces both numbers.
        max_connections: usize = 1024,
        /// Maximum number of watches per node. They do not count as connections or requests. Over HTTP/1.1,
        /// the limit on open files may allow fewer.
        max_watches: usize = 16_384,
        /// With TLS: how many connections and requests per second one address may make without valid
        /// credentials. Ten seconds' worth may arrive at once. 0 means no limit; use that if all clients
        /// come through one proxy.
        anonymous_per_second: u64 = 50,
        /// How long an idle connection stays open.
        #[serde(with = "crate::units::duration")]
        keep_alive: Duration = Duration::from_secs(15),
        /// Timeout for receiving the request headers.
        #[serde(with = "crate::units::duration")]
        header_timeout: Duration = Duration::from_secs(5),
        /// A data request that takes longer is listed in `/v1/requests` and on the dashboard.
        #[serde(with = "crate::units::duration")]
        slow_request: Duration = Duration::from_millis(100),
        /// Names accepted in the `Host` header, in addition to `localhost`, `127.0.0.1`, `[::1]`
        /// and the node's own addresses. The check stops third-party web pages from reaching a
        /// local node.
        allowed_hosts: Vec<String> = Vec::new(),
        /// Web pages that may use the JSON API from a browser, e.g. `https://app.example.com`.
        /// Without TLS, such a page has full access.
        allowed_origins: Vec<String> = Vec::new(),
    }
}
