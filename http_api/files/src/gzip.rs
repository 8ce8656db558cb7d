//! The bytes of a file, decompressed if they start like gzip.
use crate::error::{Cause, Error};
use bytes::{Buf, Bytes};
use flate2::bufread::MultiGzDecoder;
use std::io::{self, BufRead, ErrorKind, Read};

/// The most bytes that one step yields, which bounds the time that it takes.
const STEP_BYTES: usize = 64 << 10;
/// Ordinary data shrinks to a fifth or a fiftieth. Bombs reach 400 to 1000.
const MAX_RATIO: u64 = 200;
/// A file may expand to this size at any ratio.
const FREE_BYTES: u64 = 16 << 20;
/// The window and tables of the decompressor.
const STATE_BYTES: usize = 48 << 10;

/// The input that has arrived and has not been read.
#[derive(Default)]
pub(crate) struct Chunk {
    bytes: Bytes,
    consumed: u64,
    is_last: bool,
}

impl Chunk {
    fn take(&mut self, length: usize) -> Bytes {
        self.consumed += length as u64;
        if length == self.bytes.len() {
            // Even an empty slice would keep the allocation.
            return std::mem::take(&mut self.bytes);
        }
        self.bytes.split_to(length)
    }
}

impl Read for Chunk {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let length = self.fill_buf()?.read(into)?;
        self.consume(length);
        Ok(length)
    }
}

impl BufRead for Chunk {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.bytes.is_empty() && !self.is_last {
            return Err(ErrorKind::WouldBlock.into());
        }
        Ok(self.bytes.chunk())
    }

    fn consume(&mut self, length: usize) {
        self.take(length);
    }
}

/// The result of asking for more bytes.
pub(crate) enum Part {
    Bytes(Bytes),
    Pending,
    End,
}

/// A file's bytes.
pub(crate) enum Input {
    Unknown(Chunk),
    Plain(Chunk),
    Gzip { decoder: Box<MultiGzDecoder<Chunk>>, produced: u64 },
}

impl Input {
    fn chunk(&mut self) -> &mut Chunk {
        match self {
            Self::Unknown(chunk) | Self::Plain(chunk) => chunk,
            Self::Gzip { decoder, .. } => decoder.get_mut(),
        }
    }

    pub(crate) fn push(&mut self, bytes: Option<Bytes>) {
        let chunk = self.chunk();
        match bytes {
            None => chunk.is_last = true,
            Some(bytes) if chunk.bytes.is_empty() => chunk.bytes = bytes,
            Some(bytes) => chunk.bytes = [&chunk.bytes[..], &bytes[..]].concat().into(),
        }
    }

    pub(crate) fn held_bytes(&self) -> usize {
        match self {
            Self::Unknown(chunk) | Self::Plain(chunk) => chunk.bytes.len(),
            Self::Gzip { decoder, .. } => decoder.get_ref().bytes.len() + STATE_BYTES,
        }
    }

    /// Returns the number of bytes read so far, before and after decompression.
    pub(crate) fn sizes(&self) -> (u64, u64) {
        match self {
            Self::Unknown(chunk) | Self::Plain(chunk) => (chunk.consumed, chunk.consumed),
            Self::Gzip { decoder, produced } => (decoder.get_ref().consumed, *produced),
        }
    }

    /// Returns the next bytes. Errors have no line yet.
    pub(crate) fn next_part(&mut self) -> Result<Part, Error> {
        match self {
            Self::Unknown(chunk) if chunk.bytes.len() < 2 && !chunk.is_last => Ok(Part::Pending),
            Self::Unknown(chunk) => {
                let chunk = std::mem::take(chunk);
                *self = if chunk.bytes.starts_with(b"\x1f\x8b") {
                    Self::Gzip { decoder: Box::new(MultiGzDecoder::new(chunk)), produced: 0 }
                } else {
                    Self::Plain(chunk)
                };
                self.next_part()
            }
            Self::Plain(chunk) => Ok(match chunk.bytes.len() {
                0 if chunk.is_last => Part::End,
                0 => Part::Pending,
                length => Part::Bytes(chunk.take(length.min(STEP_BYTES))),
            }),
            Self::Gzip { decoder, produced } => inflate(decoder, produced),
        }
    }
}

fn inflate(decoder: &mut MultiGzDecoder<Chunk>, produced: &mut u64) -> Result<Part, Error> {
    let mut bytes = vec![0; STEP_BYTES];
    let length = match decoder.read(&mut bytes) {
        Ok(0) => return Ok(Part::End),
        Ok(length) => length,
        Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(Part::Pending),
        Err(error) => {
            let message = format!("the gzip data is truncated or damaged: {error}");
            return Err(Error::new(0, Cause::Content, message));
        }
    };
    *produced += length as u64;
    if *produced > FREE_BYTES.max(decoder.get_ref().consumed * MAX_RATIO) {
        let message = format!(
            "the gzip data expands more than {MAX_RATIO} times, like a decompression bomb; if you \
             trust the file, decompress it first"
        );
        return Err(Error::new(0, Cause::Bomb, message));
    }
    bytes.truncate(length);
    Ok(Part::Bytes(bytes.into()))
}
