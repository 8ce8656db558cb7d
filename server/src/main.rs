//! The `troupe` binary. All logic is in the library, where tests can reach it.
use mimalloc::MiMalloc;
use std::process::ExitCode;

/// Requests are allocated on one thread and freed on another, which is slow with libc's allocator.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

fn main() -> ExitCode {
    troupe_server::main()
}
