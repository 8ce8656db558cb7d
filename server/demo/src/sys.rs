//! The system calls for child processes that the standard library lacks.
#![allow(unsafe_code, reason = "std has no safe wrappers for kill and pre_exec")]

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

/// Has the kernel kill the process that `command` starts when the calling thread ends, even by `kill -9`.
#[cfg(target_os = "linux")]
pub(crate) fn die_with_parent(command: &mut std::process::Command) {
    use rustix::process::{Signal, getpid, getppid, set_parent_process_death_signal};
    use std::os::unix::process::CommandExt;
    let parent = getpid();
    let arm = move || -> std::io::Result<()> {
        set_parent_process_death_signal(Some(Signal::KILL))?;
        // The parent may have died before that.
        if getppid() == Some(parent) { Ok(()) } else { Err(std::io::ErrorKind::NotFound.into()) }
    };
    // SAFETY: `arm` makes two system calls, and neither allocates nor takes a lock.
    unsafe { command.pre_exec(arm) };
}
