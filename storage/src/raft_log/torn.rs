//! Finds the torn writes that raft-engine's recovery misses.
//!
//! raft-engine verifies the entries of only the last block. But several blocks share a sync, and a disk may
//! store their pages in any order. After a power failure, an earlier block can therefore have an
//! intact header and index, and a hole in its entries. A block has this format:
//!
//! ```text
//! length << 8 | compression u64 | offset of the index u64      big endian
//! entries | their CRC-32 u32                                   little endian; absent without entries
//! index, with a checksum of its own
//! ```
use super::synced::HEADER_BYTES;
use std::io::{Read, Result, Seek, SeekFrom};

const BLOCK_HEADER_BYTES: u64 = 16;
/// A file's header has this length in version 1, and ends with the version. raft-engine uses
/// that version for a file whose header was lost in a crash.
const V1_HEADER_BYTES: u64 = 61;

fn read_at(file: &mut (impl Read + Seek), buffer: &mut [u8], offset: u64) -> Result<()> {
    file.seek(SeekFrom::Start(offset))?;
    file.read_exact(buffer)
}

fn first_block(file: &mut (impl Read + Seek)) -> Result<u64> {
    let mut version = [0; 8];
    read_at(file, &mut version, V1_HEADER_BYTES - 8)?;
    Ok(if u64::from_be_bytes(version) == 1 { V1_HEADER_BYTES } else { HEADER_BYTES })
}

/// Returns the offset of the first block after the `synced` length whose entries are damaged.
/// Stops at anything that is not a block, as raft-engine does.
pub(super) fn first_torn_block(file: &mut (impl Read + Seek), synced: u64) -> Result<Option<u64>> {
    let size = file.seek(SeekFrom::End(0))?;
    if size < HEADER_BYTES {
        return Ok(None);
    }
    let mut offset = synced.max(first_block(file)?);
    while offset + BLOCK_HEADER_BYTES <= size {
        let mut header = [[0; 8]; 2];
        read_at(file, header.as_flattened_mut(), offset)?;
        let (length, index) = (u64::from_be_bytes(header[0]) >> 8, u64::from_be_bytes(header[1]));
        if !(BLOCK_HEADER_BYTES..=length).contains(&index) || length > size - offset {
            break;
        }
        let mut entries = vec![0; (index - BLOCK_HEADER_BYTES) as usize];
        read_at(file, &mut entries, offset + BLOCK_HEADER_BYTES)?;
        if let Some((entries, checksum)) = entries.split_last_chunk()
            && crc32fast::hash(entries) != u32::from_le_bytes(*checksum)
        {
            return Ok(Some(offset));
        }
        offset += length;
    }
    Ok(None)
}
