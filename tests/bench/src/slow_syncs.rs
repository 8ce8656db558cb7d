//! Delays the syncs of one server, whatever language it is written in.
//!
//! Go makes its system calls without libc, so a preloaded library would miss etcd's. Instead, a seccomp
//! filter hands every `fsync` and `fdatasync` to this process, which lets it continue at once or later.
//! Child processes inherit the filter. See `seccomp_unotify(2)`; it needs Linux 5.5 and no privileges.
#![allow(unsafe_code, reason = "std has no wrappers for seccomp")]
use libc::{seccomp_notif, seccomp_notif_resp, sock_filter, sock_fprog};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

struct Fault {
    pid: u32,
    delay: Duration,
    /// The number of syncs delayed so far.
    hits: u64,
}

/// Controls the syncs of the thread that has created it, and of all processes that it starts later.
pub struct SlowSyncs {
    listener: OwnedFd,
    fault: Mutex<Option<Fault>>,
}

impl SlowSyncs {
    /// Installs the filter, which cannot be removed.
    pub fn install() -> io::Result<Arc<Self>> {
        let syncs = Arc::new(Self { listener: listen()?, fault: Mutex::default() });
        let served = syncs.clone();
        std::thread::Builder::new().name("syncs".to_owned()).spawn(move || served.serve())?;
        Ok(syncs)
    }

    /// Adds `delay` to every sync of process `pid` from now on.
    pub fn slow_down(&self, pid: u32, delay: Duration) {
        *self.fault() = Some(Fault { pid, delay, hits: 0 });
    }

    /// Ends the fault, and returns how many syncs it has delayed.
    pub fn heal(&self) -> u64 {
        self.fault().take().map_or(0, |fault| fault.hits)
    }

    fn fault(&self) -> MutexGuard<'_, Option<Fault>> {
        self.fault.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn serve(self: Arc<Self>) {
        loop {
            // SAFETY: the struct consists of integers, and the kernel requires it to be zeroed.
            let mut call: seccomp_notif = unsafe { std::mem::zeroed() };
            let listener = self.listener.as_raw_fd();
            // SAFETY: this request writes one `seccomp_notif`.
            if unsafe { libc::ioctl(listener, libc::SECCOMP_IOCTL_NOTIF_RECV, &raw mut call) } != 0
            {
                // A signal has interrupted the caller or this thread.
                continue;
            }
            let Some(delay) = self.delay_of(call.pid) else {
                self.resume(call.id);
                continue;
            };
            let syncs = self.clone();
            std::thread::spawn(move || {
                std::thread::sleep(delay);
                syncs.resume(call.id);
            });
        }
    }

    fn delay_of(&self, thread: u32) -> Option<Duration> {
        let mut fault = self.fault();
        let is_hit =
            |it: &&mut Fault| Path::new(&format!("/proc/{}/task/{thread}", it.pid)).exists();
        let fault = fault.as_mut().filter(is_hit)?;
        fault.hits += 1;
        Some(fault.delay)
    }

    /// Lets a call proceed. That fails only if a signal has interrupted it, and it is then repeated.
    fn resume(&self, id: u64) {
        let flags = libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32;
        let (listener, mut reply) =
            (self.listener.as_raw_fd(), seccomp_notif_resp { id, val: 0, error: 0, flags });
        // SAFETY: this request reads one `seccomp_notif_resp`.
        unsafe { libc::ioctl(listener, libc::SECCOMP_IOCTL_NOTIF_SEND, &raw mut reply) };
    }
}

/// Filters the calling thread's system calls, and returns the descriptor that its syncs arrive on.
fn listen() -> io::Result<OwnedFd> {
    let step = |code: u32, k: u32, jt: u8| sock_filter { code: code as u16, jt, jf: 0, k };
    let skip_if =
        |call: libc::c_long, steps| step(libc::BPF_JMP | libc::BPF_JEQ, call as u32, steps);
    let mut steps = [
        // The number of the call comes first in `seccomp_data`.
        step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        skip_if(libc::SYS_fsync, 2),
        skip_if(libc::SYS_fdatasync, 1),
        step(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0),
        step(libc::BPF_RET, libc::SECCOMP_RET_USER_NOTIF, 0),
    ];
    let program = sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
    let (mode, flags) = (libc::SECCOMP_SET_MODE_FILTER, libc::SECCOMP_FILTER_FLAG_NEW_LISTENER);
    let (on, unused): (libc::c_ulong, libc::c_ulong) = (1, 0);
    // SAFETY: prctl takes only integers here, and seccomp copies the program.
    let listener = unsafe {
        libc::prctl(libc::PR_SET_NO_NEW_PRIVS, on, unused, unused, unused);
        libc::syscall(libc::SYS_seccomp, mode, flags, &raw const program)
    };
    if listener < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor is new, so nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(listener as i32) })
}
