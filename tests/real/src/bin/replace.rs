//! Replaces a replica of a large Region under steady writes: `make replace GIB=4`.
use std::process::ExitCode;

fn main() -> ExitCode {
    troupe_real::replace::options::main()
}
