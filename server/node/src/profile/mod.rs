//! CPU and heap profiles of this process. Nothing is sampled until one is requested.
mod heap;
mod names;

pub use heap::SampledAllocator;
pub use heap::keep_freed_memory;
pub(crate) use heap::release_freed_memory;

use std::time::Duration;
use tokio::sync::Mutex;
use troupe_http_api::profile::{Profile, ProfileError, ProfileKind};

/// Samples per second of CPU time. An odd rate avoids running in step with timers.
const FREQUENCY: u16 = 99;
/// Unwinding from a signal handler can deadlock inside these libraries, so no samples are taken there.
const UNSAMPLED: [&str; 5] = ["libc.", "libc-", "libgcc", "pthread", "vdso"];

/// The nodes of a demo share their process, and so its timer and allocator.
static RUNNING: Mutex<()> = Mutex::const_new(());

/// Samples the process for `duration`, and blocks meanwhile.
pub fn take(kind: ProfileKind, duration: Duration) -> Result<Profile, ProfileError> {
    let _running = RUNNING.try_lock().map_err(|_| ProfileError::Busy)?;
    let wait = || std::thread::sleep(duration);
    let profile = match kind {
        ProfileKind::Cpu => cpu(wait).map_err(|error| ProfileError::Failed(error.to_string())),
        ProfileKind::Heap => Ok(heap::profile(wait)),
    };
    // The parsed debug information is large, and rarely needed again.
    backtrace::clear_symbol_cache();
    profile
}

fn cpu(wait: impl FnOnce()) -> pprof::Result<Profile> {
    let builder = pprof::ProfilerGuardBuilder::default().frequency(FREQUENCY.into());
    let sampler = builder.blocklist(&UNSAMPLED).build()?;
    let before = cpu_ms();
    wait();
    let mut rest = cpu_ms() - before;
    let report = sampler.report().build_unresolved()?;
    drop(sampler);
    let mut profile = Profile::default();
    for (stack, count) in report.data {
        let stack = pprof::Frames::from(stack);
        let ms = count.unsigned_abs() as u64 * 1000 / u64::from(FREQUENCY);
        let symbols = stack.frames.iter().flatten();
        let functions = symbols.filter_map(|it| names::label(&it.name(), it.filename.as_deref()));
        profile.add(functions.chain([format!("(thread {})", stack.thread_name_or_id())]), ms);
        rest = rest.saturating_sub(ms);
    }
    profile.add(["(kernel and C library)".to_owned()], rest);
    Ok(profile)
}

fn cpu_ms() -> u64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    (time.tv_sec * 1000 + time.tv_nsec / 1_000_000).unsigned_abs()
}
