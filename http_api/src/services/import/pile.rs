//! An external merge sort of rows. It is stable, so the last line for a key stays the last. It may block.
//!
//! ```text
//! rows ─► buffer ─ sort ─► chunk, chunk, … in one scratch file ─┬─► merge ─► rows in order
//!            └──────────── the rest stays in memory ────────────┘
//! ```
//! A record is a header, a key and a value. A chunk holds records in blocks, each of which ends with a checksum.
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::io::{self, Read};
use std::ops::Range;
use std::sync::Arc;
use troupe_actors::client::kv_service::ServiceError;
use troupe_actors::client::scratch::{ScratchDisk, ScratchFile};
use troupe_types::UnixMillis;
use troupe_types::command::RawRow;

/// The lengths of the key and the value, and the expiry or zero.
const HEADER_BYTES: usize = 16;
/// A merge holds one block of each chunk.
const BLOCK_BYTES: usize = 16 << 10;
const CHECKSUM_BYTES: usize = 4;
const WRITE_BYTES: usize = 16 * BLOCK_BYTES;

/// Rows in any order.
#[derive(Default)]
pub(super) struct Pile {
    buffer: Buffer,
    file: Option<Arc<SpillFile>>,
    chunks: Vec<Range<u64>>,
    longest_key: usize,
    /// The most bytes in the key and the value of one row.
    pub(super) longest_row: usize,
}

impl Pile {
    pub(super) fn add(&mut self, row: &RawRow) {
        let Buffer { records, starts } = &mut self.buffer;
        starts.push(records.len() as u32);
        records.extend((row.key.len() as u32).to_le_bytes());
        records.extend((row.value.len() as u32).to_le_bytes());
        records.extend(row.expires_at.map_or(0, UnixMillis::get).to_le_bytes());
        records.extend_from_slice(&row.key);
        records.extend_from_slice(&row.value);
        self.longest_key = self.longest_key.max(row.key.len());
        self.longest_row = self.longest_row.max(row.key.len() + row.value.len());
    }

    /// Returns the memory that the rows in the buffer take, and that sorting them does.
    pub(super) fn buffered_bytes(&self) -> u64 {
        (self.buffer.records.len() + 2 * size_of_val(&self.buffer.starts[..])) as u64
    }

    /// Returns the memory that a merge would need for the chunks.
    pub(super) fn merge_bytes(&self) -> u64 {
        (self.chunks.len() * (BLOCK_BYTES + self.longest_key)) as u64
    }

    /// Moves the buffer's rows to a new chunk. After an error, they are still in the buffer.
    pub(super) fn spill(&mut self, disk: &Arc<ScratchDisk>) -> Result<(), ServiceError> {
        if self.buffer.starts.is_empty() {
            return Ok(());
        }
        let file = match &self.file {
            Some(file) => file.get(),
            None => self.file.insert(Arc::new(SpillFile(Some(disk.create()?)))).get(),
        };
        self.buffer.sort();
        let (start, mut blocks) = (file.bytes(), Vec::with_capacity(WRITE_BYTES));
        for at in &self.buffer.starts {
            let mut record = &self.buffer.records[self.buffer.record(*at)];
            while !record.is_empty() {
                let room = BLOCK_BYTES - CHECKSUM_BYTES - blocks.len() % BLOCK_BYTES;
                let (part, rest) = record.split_at(room.min(record.len()));
                blocks.extend_from_slice(part);
                record = rest;
                if part.len() == room {
                    end_block(&mut blocks);
                }
                if blocks.len() == WRITE_BYTES {
                    file.append(&mut blocks)?;
                    blocks.clear();
                }
            }
        }
        if !blocks.len().is_multiple_of(BLOCK_BYTES) {
            end_block(&mut blocks);
        }
        file.append(&mut blocks)?;
        self.chunks.push(start..file.bytes());
        self.buffer = Buffer::default();
        Ok(())
    }

    pub(super) fn merge(mut self) -> io::Result<Merge> {
        let mut merge = Merge { sources: Vec::new(), heads: BinaryHeap::new() };
        if let Some(file) = self.file {
            for unread in self.chunks {
                merge.add(ChunkReader { file: file.clone(), unread, block: Vec::new(), at: 0 })?;
            }
        }
        self.buffer.sort();
        merge.add(BufferReader { buffer: self.buffer, next: 0, unread: 0..0 })?;
        Ok(merge)
    }
}

fn end_block(blocks: &mut Vec<u8>) {
    let start = blocks.len() - blocks.len() % BLOCK_BYTES;
    blocks.extend(crc32c::crc32c(&blocks[start..]).to_le_bytes());
}

fn length_at(bytes: &[u8], at: usize) -> usize {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]]) as usize
}

/// Records in one allocation, which holds twice as many small rows as a list of rows would.
#[derive(Default)]
struct Buffer {
    records: Vec<u8>,
    starts: Vec<u32>,
}

impl Buffer {
    fn sort(&mut self) {
        let records = &self.records;
        self.starts.sort_by_key(|at| {
            let record = &records[*at as usize..];
            &record[HEADER_BYTES..HEADER_BYTES + length_at(record, 0)]
        });
    }

    fn record(&self, at: u32) -> Range<usize> {
        let at = at as usize;
        at..at + HEADER_BYTES + length_at(&self.records, at) + length_at(&self.records, at + 4)
    }
}

/// A file that is freed on another thread, wherever it is dropped.
struct SpillFile(Option<ScratchFile>);

impl SpillFile {
    fn get(&self) -> &ScratchFile {
        self.0.as_ref().expect("invariant: only a drop takes the file")
    }
}

impl Drop for SpillFile {
    fn drop(&mut self) {
        if let (Some(file), Ok(runtime)) = (self.0.take(), tokio::runtime::Handle::try_current()) {
            runtime.spawn_blocking(move || file.discard());
        }
    }
}

struct BufferReader {
    buffer: Buffer,
    next: usize,
    unread: Range<usize>,
}

impl Read for BufferReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() {
            let Some(at) = self.buffer.starts.get(self.next) else { return Ok(0) };
            (self.unread, self.next) = (self.buffer.record(*at), self.next + 1);
        }
        let read = (&self.buffer.records[self.unread.clone()]).read(out)?;
        self.unread.start += read;
        Ok(read)
    }
}

struct ChunkReader {
    file: Arc<SpillFile>,
    unread: Range<u64>,
    block: Vec<u8>,
    at: usize,
}

impl Read for ChunkReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.at == self.block.len() && !self.unread.is_empty() {
            let bytes = (self.unread.end - self.unread.start).min(BLOCK_BYTES as u64);
            self.block.resize(bytes as usize, 0);
            self.file.get().read_exact_at(&mut self.block, self.unread.start)?;
            let (content, checksum) = self.block.split_at(self.block.len() - CHECKSUM_BYTES);
            if crc32c::crc32c(content).to_le_bytes() != checksum {
                return Err(io::Error::other("a block does not match its checksum"));
            }
            self.block.truncate(content.len());
            (self.at, self.unread.start) = (0, self.unread.start + bytes);
        }
        let read = (&self.block[self.at..]).read(out)?;
        self.at += read;
        Ok(read)
    }
}

/// A source's next row. Its value is read only when its turn comes, because it may be large.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Head {
    key: Vec<u8>,
    /// Earlier sources hold earlier lines.
    source: usize,
    value_bytes: usize,
    expires_at: u64,
}

impl Head {
    fn read(from: &mut dyn Read, source: usize) -> io::Result<Option<Self>> {
        let (mut lengths, mut expiry) = ([0; 8], [0; 8]);
        let read = from.read(&mut lengths)?;
        if read == 0 {
            return Ok(None);
        }
        from.read_exact(&mut lengths[read..])?;
        from.read_exact(&mut expiry)?;
        let mut key = vec![0; length_at(&lengths, 0)];
        from.read_exact(&mut key)?;
        let (value_bytes, expires_at) = (length_at(&lengths, 4), u64::from_le_bytes(expiry));
        Ok(Some(Self { key, source, value_bytes, expires_at }))
    }
}

/// The rows of a pile, in the order of their keys.
pub(super) struct Merge {
    sources: Vec<Box<dyn Read + Send>>,
    heads: BinaryHeap<Reverse<Head>>,
}

impl Merge {
    fn add(&mut self, mut source: impl Read + Send + 'static) -> io::Result<()> {
        self.heads.extend(Head::read(&mut source, self.sources.len())?.map(Reverse));
        self.sources.push(Box::new(source));
        Ok(())
    }

    pub(super) fn next_key(&self) -> Option<&[u8]> {
        self.heads.peek().map(|head| &head.0.key[..])
    }

    /// Returns the next row. The merge must not be used after an error.
    pub(super) fn next_row(&mut self) -> io::Result<Option<RawRow>> {
        let Some(mut first) = self.heads.peek_mut() else { return Ok(None) };
        let (source, mut value) = (&mut self.sources[first.0.source], vec![0; first.0.value_bytes]);
        source.read_exact(&mut value)?;
        let head = match Head::read(source, first.0.source)? {
            Some(next) => std::mem::replace(&mut first.0, next),
            None => PeekMut::pop(first).0,
        };
        let expires_at = (head.expires_at > 0).then_some(UnixMillis(head.expires_at));
        Ok(Some(RawRow { key: head.key.into(), value: value.into(), expires_at }))
    }
}

#[cfg(test)]
mod tests;
