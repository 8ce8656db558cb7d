//! Tests with real processes, disks and sockets: `make crash`, `make replace`, and those in `tests/`.
pub mod nemesis;
pub mod replace;
