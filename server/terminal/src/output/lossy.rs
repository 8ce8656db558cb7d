//! A log writer that drops lines while nobody reads them. A full pipe would otherwise block every
//! thread that logs, and with them the node.
use crate::clock::now;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::io::Write;
use std::os::fd::AsFd;
use std::time::Instant;

/// How long a slow reader may delay a line.
const PATIENCE: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };
/// After a wait, lines do not wait again for this many times as long.
const REST_FACTOR: u32 = 20;
/// A pipe that is ready takes this many bytes without blocking.
const PIPE_BUF: usize = 4096;

/// Writes whole lines to a pipe, file or terminal.
pub struct Lossy<W> {
    to: W,
    /// Lines dropped since the last one that was written.
    dropped: u64,
    /// Whether the last line was cut short.
    is_mid_line: bool,
    may_wait_from: Instant,
}

impl<W: Write + AsFd> Lossy<W> {
    /// Wraps `to`, which may be a blocking file descriptor.
    pub fn new(to: W) -> Self {
        Self { to, dropped: 0, is_mid_line: false, may_wait_from: now() }
    }

    fn is_ready_within(&self, timeout: Timespec) -> bool {
        poll(&mut [PollFd::new(&self.to, PollFlags::OUT)], Some(&timeout)) == Ok(1)
    }

    fn wait_until_ready(&mut self) -> bool {
        let began = now();
        if self.dropped > 0 || began < self.may_wait_from {
            return false;
        }
        let is_ready = self.is_ready_within(PATIENCE);
        self.may_wait_from = began + began.elapsed() * REST_FACTOR;
        is_ready
    }

    /// Returns whether all of `text` was written.
    fn try_write(&mut self, text: &[u8]) -> bool {
        let mut rest = text;
        while !rest.is_empty()
            && (self.is_ready_within(Timespec::default()) || self.wait_until_ready())
        {
            // A disk that fills up takes only a part.
            let Ok(count @ 1..) = self.to.write(&rest[..rest.len().min(PIPE_BUF)]) else { break };
            self.is_mid_line = rest[count - 1] != b'\n';
            rest = &rest[count..];
        }
        rest.is_empty()
    }

    /// Reports the lines that were dropped, if any. Returns `false` if the reader is still stalled.
    fn catch_up(&mut self) -> bool {
        if self.dropped == 0 {
            return true;
        }
        let start = if self.is_mid_line { "\n" } else { "" };
        let message =
            format!("dropped {} log lines: nobody read them, or their file was full", self.dropped);
        let notice = format!("{start}{{\"level\":\"WARN\",\"message\":\"{message}\"}}\n");
        let is_reading = self.try_write(notice.as_bytes());
        if is_reading {
            self.dropped = 0;
        }
        is_reading
    }
}

impl<W: Write + AsFd> Write for Lossy<W> {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        if !(self.catch_up() && self.try_write(line)) {
            self.dropped += 1;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.to.flush()
    }
}

#[cfg(test)]
mod tests;
