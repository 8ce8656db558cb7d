//! A log writer that drops lines while nobody reads them. A full pipe would otherwise block every
//! thread that logs, and with them the node.
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::io::Write;
use std::os::fd::AsFd;

/// How long a slow reader may delay a line. Once one is dropped, later ones do not wait.
const PATIENCE: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };
/// A pipe that is ready takes this many bytes without blocking.
const PIPE_BUF: usize = 4096;

/// Writes whole lines to a pipe, file or terminal.
pub(super) struct Lossy<W> {
    to: W,
    /// Lines dropped since the last one that was written.
    dropped: u64,
    /// Whether the last line was cut short.
    is_mid_line: bool,
}

impl<W: Write + AsFd> Lossy<W> {
    pub(super) const fn new(to: W) -> Self {
        Self { to, dropped: 0, is_mid_line: false }
    }

    /// Returns whether all of `text` was written.
    fn try_write(&mut self, text: &[u8]) -> bool {
        let patience = if self.dropped == 0 { PATIENCE } else { Timespec::default() };
        text.chunks(PIPE_BUF).all(|chunk| {
            let ready = poll(&mut [PollFd::new(&self.to, PollFlags::OUT)], Some(&patience));
            let is_written = ready != Ok(0) && self.to.write_all(chunk).is_ok();
            if is_written {
                self.is_mid_line = !chunk.ends_with(b"\n");
            }
            is_written
        })
    }

    /// Reports the lines that were dropped, if any. Returns `false` if the reader is still stalled.
    fn catch_up(&mut self) -> bool {
        if self.dropped == 0 {
            return true;
        }
        let start = if self.is_mid_line { "\n" } else { "" };
        let message = format!("dropped {} log lines, because nobody read them", self.dropped);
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
