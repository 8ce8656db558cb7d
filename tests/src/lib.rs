//! Shared code for the test suites in `tests/tests/` and `tests/simulated/`.
pub mod leases;
pub mod nemesis;
pub mod placement;
pub mod replace;
pub mod sim;
pub mod tidy;
pub mod workload;

/// Uses the server's allocator, because simulated clusters allocate heavily.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
