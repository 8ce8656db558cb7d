//! The `troupe` binary. All logic is in the library, where tests can reach it.
use std::process::ExitCode;
use troupe_server::profile::SampledAllocator;

#[global_allocator]
static ALLOCATOR: SampledAllocator = SampledAllocator;

fn main() -> ExitCode {
    troupe_server::main()
}
