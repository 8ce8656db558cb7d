//! The few system calls that the standard library lacks.
#![allow(unsafe_code, reason = "std has no safe wrappers for kill and statvfs")]
use std::ffi::CString;
use std::io;
use std::mem::MaybeUninit;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Sends a signal to a process group that this process started.
pub(crate) fn signal_group(leader: u32, signal: i32) {
    if let Ok(leader) = libc::pid_t::try_from(leader)
        && leader > 1
    {
        // SAFETY: kill takes two integers and does not access this process's memory.
        unsafe { libc::kill(-leader, signal) };
    }
}

/// Sends a signal to one process.
pub(crate) fn signal_process(process: u32, signal: i32) {
    if let Ok(process) = libc::pid_t::try_from(process)
        && process > 1
    {
        // SAFETY: as above.
        unsafe { libc::kill(process, signal) };
    }
}

/// Returns the free space available to an unprivileged user at `path`, in bytes.
pub(crate) fn free_bytes(path: &Path) -> io::Result<u64> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let mut stat = MaybeUninit::<libc::statvfs>::uninit();
    // SAFETY: `path` is NUL-terminated and `stat` is large enough for statvfs to write to.
    let result = unsafe { libc::statvfs(path.as_ptr(), stat.as_mut_ptr()) };
    if result != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: statvfs succeeded, so it has filled `stat`.
    let stat = unsafe { stat.assume_init() };
    Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
}

/// Makes the files and directories that this process creates accessible only to their owner.
pub(crate) fn create_private_files() {
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
}
