//! Process-wide handling of failures in shared storage.
//!
//! All Regions of a Store share its engine and Raft log. If either fails, in-memory state cannot be
//! trusted and the node might acknowledge lost writes. The process therefore aborts immediately,
//! without unwinding, after writing a [`PANIC_MARK`] and one line to stderr. It dies with SIGABRT
//! (status 134 in a shell) and relies on an external supervisor to restart it.
//!
//! | failure | handling |
//! |---|---|
//! | a sync or write of the Raft log fails | [`crate::raft_log::file_system`] calls [`abort_process`] |
//! | any other engine or log error | the caller calls [`fatal`] |
//! | a panic inside storage | [`install_panic_hook`] |
//! | a panic elsewhere | unwinds to the cell of its actor |
//!
//! A simulator runs many processes on one thread and replaces the abort via [`intercept_abort`].
//!
//! On startup the node reads the marks, reports why the last run aborted, and serves only if
//! [`may_serve`] allows it. Three aborts in ten minutes require manual intervention.
use std::io::Write;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};
use troupe_types::{RegionError, UnixMillis, to_millis};

mod hook;
mod mark;
mod stand_in;

pub use hook::{RegionScope, StorageCall, StoreFatal, install_panic_hook, redact};
pub use mark::{
    AbortRecord, MAX_ABORTS_IN_WINDOW, PANIC_MARK, WINDOW_MS, clear_marks, may_serve, read_marks,
    write_mark,
};
pub use stand_in::{Ended, intercept_abort};

static MARK_DIR: OnceLock<PathBuf> = OnceLock::new();
static DYING: AtomicBool = AtomicBool::new(false);

/// Sets the directory for the panic mark: the node's data directory. Later calls are ignored.
pub fn set_mark_dir(folder: PathBuf) {
    MARK_DIR.get_or_init(|| folder);
}

/// Aborts the process because of an unrecoverable storage error.
pub fn fatal(error: &crate::StorageError) -> ! {
    abort_process(&crate::error::with_causes(error))
}

/// Returns [`RegionError::Malformed`] for a deterministic error, and aborts the process on any other.
#[must_use]
pub fn malformed_or_fatal(error: crate::StorageError) -> RegionError {
    if !error.is_deterministic() {
        fatal(&error);
    }
    RegionError::Malformed { what: error.to_string() }
}

/// Writes the panic mark, prints one line to stderr and aborts. The mark is logged at the next start,
/// so keys and values are removed from `reason`.
pub fn abort_process(reason: &str) -> ! {
    if stand_in::takes_over(reason) {
        std::panic::resume_unwind(Box::new(Ended));
    }
    let reason = redact(reason);
    if DYING.swap(true, Ordering::SeqCst) {
        // An abort is already in progress, possibly on this thread while it was writing the mark.
        std::thread::sleep(std::time::Duration::from_secs(1));
        std::process::abort();
    }
    let marked = MARK_DIR.get().map(|folder| {
        write_mark(folder, &AbortRecord { at: wall_clock(), reason: reason.clone() })
    });
    // Writing to stderr blocks if nobody reads it.
    let watchdog = std::thread::Builder::new().spawn(|| {
        std::thread::sleep(std::time::Duration::from_secs(1));
        std::process::abort()
    });
    if watchdog.is_err() && matches!(marked, Some(Ok(()))) {
        std::process::abort();
    }
    let mut stderr = std::io::stderr();
    // Ignore errors: the process is about to abort and has nowhere else to report them.
    let _ = writeln!(stderr, "fatal: {reason}; aborting to avoid acknowledging lost writes");
    if let Some(Err(error)) = marked {
        let _ = writeln!(stderr, "fatal: cannot write the panic mark: {error}");
    }
    std::process::abort()
}

#[expect(clippy::disallowed_methods, reason = "no clock can be injected on the abort path")]
fn wall_clock() -> UnixMillis {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    UnixMillis(to_millis(since_1970))
}

#[cfg(test)]
pub(crate) mod tests;
