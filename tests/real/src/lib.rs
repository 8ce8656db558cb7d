//! Tests with real processes, disks and sockets: `make crash`, `make replace`, and those in `tests/`.
pub mod nemesis;
pub mod replace;

/// Prepares a client for plain HTTP.
pub fn http_client() -> reqwest::ClientBuilder {
    troupe::http::http_client(None).expect("invariant: there are no certificates to read")
}
