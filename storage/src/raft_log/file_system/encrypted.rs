//! Encrypts the files of the Raft log.
//!
//! raft-engine writes some offsets twice: after it has cut off a torn write, after a full disk, and
//! in a recycled file. A keystream that encrypted two texts would reveal both. A file therefore
//! consists of segments with a nonce each, which its header lists:
//!
//! ```text
//! header, 4 KiB: (nonce A, from 0) (nonce B, from 900)  │ AAAAAAAAAAAABBBBBBBB
//! ```
//! A writer starts a segment unless it started the last one itself, and is beyond all that it has
//! tried to write. A segment overrides the earlier ones from its start on.
//!
//! The header needs no sync of its own. If a crash loses a slot, the bytes of its segment were not
//! synced either. They decrypt to noise, which recovery drops like any torn write.
use crate::encryption::header::{self, MARK_BYTES, SLOT_BYTES};
use crate::encryption::{Cipher, Encryption, read_head};
use parking_lot::RwLock;
use raft_engine::env::WriteExt;
use std::fs::File;
use std::io::{Error, ErrorKind, Read, Result, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::Arc;

const HEADER_BYTES: usize = 4096;
const SLOTS: usize = (HEADER_BYTES - MARK_BYTES) / SLOT_BYTES;
/// Limits a writer's buffer.
const MAX_WRITE_BYTES: usize = 1 << 20;
/// How raft-engine starts a file.
const PLAIN_MARK: &[u8] = b"RAFT-LOG-FILE-HEADER";

#[derive(Default)]
struct Table {
    /// Each segment that is in effect, with its start; ascending.
    ciphers: Vec<(u64, Cipher)>,
    used_slots: usize,
    /// That of the last slot.
    checksum: u32,
}

impl Table {
    fn push(&mut self, start: u64, cipher: Cipher, checksum: u32) {
        self.ciphers.retain(|(earlier, _)| *earlier < start);
        self.ciphers.push((start, cipher));
        (self.used_slots, self.checksum) = (self.used_slots + 1, checksum);
    }

    fn decrypt(&self, offset: u64, mut data: &mut [u8]) {
        for (start, cipher) in self.ciphers.iter().rev() {
            let before = start.saturating_sub(offset).min(data.len() as u64);
            let (rest, own) = data.split_at_mut(before as usize);
            if !own.is_empty() {
                cipher.apply(offset + before, own);
            }
            data = rest;
        }
    }
}

/// The segments of one file, or nothing in a log without encryption.
#[derive(Clone, Default)]
pub(super) struct Segments(Option<Arc<(Encryption, RwLock<Table>)>>);

impl Segments {
    /// Returns the segments of a file that has no header yet.
    pub(super) fn empty(encryption: &Encryption) -> Self {
        Self(encryption.is_on().then(|| Arc::new((encryption.clone(), RwLock::default()))))
    }

    /// Reads the header of the file at `path`. Encrypts the file first if it is plain.
    ///
    /// Without an intact header the content is noise. raft-engine then starts the newest file
    /// again if nothing in it was synced, and reports damage otherwise.
    pub(super) fn load(path: &Path, encryption: &Encryption) -> Result<Self> {
        let segments = Self::empty(encryption);
        let Some((_, table)) = segments.0.as_deref() else { return Ok(segments) };
        let read = || read_head(File::open(path)?, HEADER_BYTES);
        let mut head = read()?;
        if head.starts_with(PLAIN_MARK) {
            encryption.encrypt_with_header(path, HEADER_BYTES)?;
            head = read()?;
        }
        for (segment, checksum) in header::decode(&head) {
            let cipher = encryption.cipher_for(&segment);
            let named =
                |error: Error| Error::new(error.kind(), format!("{}: {error}", path.display()));
            table.write().push(segment.start, cipher.map_err(named)?, checksum);
        }
        Ok(segments)
    }

    /// Returns where the content starts.
    pub(super) fn header_bytes(&self) -> usize {
        if self.0.is_some() { HEADER_BYTES } else { 0 }
    }

    /// Returns a view of the content of `file`, from its start.
    pub(super) fn content<F: Seek>(&self, file: F) -> Result<Content<F>> {
        let segments = self.clone();
        let mut content = Content { file, segments, position: 0, own: None, buffer: Vec::new() };
        content.rewind()?;
        Ok(content)
    }
}

/// The segment that a writer has started.
struct OwnSegment {
    key: u32,
    cipher: Cipher,
    /// The keystream is unused from here on.
    end: u64,
}

/// Reads or writes what follows a file's header.
pub(super) struct Content<F> {
    file: F,
    segments: Segments,
    position: u64,
    own: Option<OwnSegment>,
    buffer: Vec<u8>,
}

impl<F: Write + Seek> Content<F> {
    /// Starts a segment at the current position. At 0, it starts a new header too.
    fn start_segment(
        &mut self,
        encryption: &Encryption,
        table: &RwLock<Table>,
    ) -> Result<OwnSegment> {
        let start = self.position;
        let (segment, cipher) = encryption.new_segment(start).expect("invariant: encryption is on");
        let (slot, previous) = match table.read() {
            table if start > 0 => (table.used_slots, table.checksum),
            _ => (0, 0),
        };
        if slot == SLOTS {
            // raft-engine reacts by moving on to a new file.
            return Err(ErrorKind::StorageFull.into());
        }
        let (mut bytes, checksum) = segment.slot(previous);
        let mut offset = MARK_BYTES + slot * SLOT_BYTES;
        if slot == 0 {
            (bytes, offset) = (header::encode(&segment), 0);
            bytes.resize(HEADER_BYTES, 0);
        }
        self.file.seek(SeekFrom::Start(offset as u64))?;
        let written = self.file.write_all(&bytes);
        self.seek(SeekFrom::Start(start))?;
        written?;
        let mut table = table.write();
        table.used_slots = slot;
        table.push(start, cipher.clone(), checksum);
        Ok(OwnSegment { key: segment.key, cipher, end: start })
    }
}

impl<F: Write + Seek> Write for Content<F> {
    fn write(&mut self, data: &[u8]) -> Result<usize> {
        let Some(shared) = self.segments.0.clone() else { return self.file.write(data) };
        let (encryption, table) = &*shared;
        let is_usable = |own: &OwnSegment| {
            self.position >= own.end && Some(own.key) == encryption.current_key()
        };
        let own = match self.own.take().filter(is_usable) {
            Some(own) => own,
            None => self.start_segment(encryption, table)?,
        };
        self.buffer.clear();
        self.buffer.extend_from_slice(&data[..data.len().min(MAX_WRITE_BYTES)]);
        own.cipher.apply(self.position, &mut self.buffer);
        // Even a write that fails may reach the disk.
        self.own = Some(OwnSegment { end: self.position + self.buffer.len() as u64, ..own });
        let written = self.file.write(&self.buffer)?;
        self.position += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> Result<()> {
        self.file.flush()
    }
}

impl<F: Read> Read for Content<F> {
    fn read(&mut self, buffer: &mut [u8]) -> Result<usize> {
        let read = self.file.read(buffer)?;
        if let Some((_, table)) = self.segments.0.as_deref() {
            table.read().decrypt(self.position, &mut buffer[..read]);
        }
        self.position += read as u64;
        Ok(read)
    }
}

impl<F: Seek> Seek for Content<F> {
    fn seek(&mut self, to: SeekFrom) -> Result<u64> {
        let header = self.segments.header_bytes() as u64;
        let to = match to {
            SeekFrom::Start(offset) => SeekFrom::Start(header + offset),
            relative => relative,
        };
        self.position = self.file.seek(to)?.saturating_sub(header);
        Ok(self.position)
    }
}

impl<F: WriteExt> WriteExt for Content<F> {
    fn truncate(&mut self, offset: usize) -> Result<()> {
        self.file.truncate(self.segments.header_bytes() + offset)?;
        self.position = offset as u64;
        Ok(())
    }

    fn allocate(&mut self, offset: usize, size: usize) -> Result<()> {
        self.file.allocate(self.segments.header_bytes() + offset, size)
    }
}

#[cfg(test)]
mod tests;
