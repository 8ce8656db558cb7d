//! The simulator, and the models, workloads and checkers that the test suites share.
pub mod leases;
pub mod placement;
pub mod sim;
pub mod workload;

/// Uses the server's allocator, because simulated clusters allocate heavily.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
