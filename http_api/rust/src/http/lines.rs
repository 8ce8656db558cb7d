//! Splits a streamed response into lines.
use bytes::{Bytes, BytesMut};

/// Maximum length of a line from the server: a change with the largest old and new values in hex, plus headroom.
const MAX_LINE_BYTES: usize = 520 << 20;

/// The error for a stream that is probably not Troupe's.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("a line is too long")]
pub struct LineTooLong;

/// Collects chunks, and returns the lines in them that are not empty.
#[derive(Debug, Default)]
pub struct Lines {
    rest: BytesMut,
    /// The length of the start of `rest` that is known to hold no line break.
    searched: usize,
}

impl Lines {
    /// Adds the next chunk.
    pub fn push(&mut self, chunk: &[u8]) -> Result<(), LineTooLong> {
        if self.searched > MAX_LINE_BYTES {
            return Err(LineTooLong);
        }
        self.rest.extend_from_slice(chunk);
        Ok(())
    }

    /// Returns the next whole line, without its line break.
    pub fn pop(&mut self) -> Option<Bytes> {
        while let Some(at) = self.rest[self.searched..].iter().position(|byte| *byte == b'\n') {
            let length = std::mem::take(&mut self.searched) + at;
            let line = self.rest.split_to(length + 1).freeze().slice(..length);
            if !line.is_empty() {
                return Some(line);
            }
        }
        self.searched = self.rest.len();
        None
    }
}
