//! The entries, compression and checksum of one block. Pure.
use super::{damaged, unsupported};
use crate::br::Result;
use bytes::BufMut;
use prost::encoding::{decode_varint, encode_varint};
use std::ops::Range;

/// A block has some kilobytes, and may end with a value of up to 127 MiB.
const MAX_BLOCK_BYTES: u64 = 128 << 20;
const MAX_KEY_BYTES: usize = 128 << 10;
/// The kind of compression, and the checksum.
pub(super) const TRAILER_BYTES: usize = 5;

pub(super) const CRC32C: u8 = 1;
const XXH3: u8 = 4;

const PLAIN: u8 = 0;
const SNAPPY: u8 = 1;
const LZ4: u8 = 4;
const ZSTD: u8 = 7;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Compression {
    None,
    Snappy,
    Lz4,
    /// Level 0 is the library's default.
    Zstd {
        level: i32,
    },
}

impl Compression {
    /// Returns RocksDB's number and name.
    pub(super) fn id(self) -> (u8, &'static str) {
        match self {
            Self::None => (PLAIN, "NoCompression"),
            Self::Snappy => (SNAPPY, "Snappy"),
            Self::Lz4 => (LZ4, "LZ4"),
            Self::Zstd { .. } => (ZSTD, "ZSTD"),
        }
    }

    fn compress(self, plain: &[u8]) -> Option<Vec<u8>> {
        let packed = match self {
            Self::None => return None,
            Self::Snappy => return snap::raw::Encoder::new().compress_vec(plain).ok(),
            Self::Lz4 => lz4_flex::block::compress(plain),
            Self::Zstd { level } => {
                let mut packed = Vec::<u8>::with_capacity(zstd_safe::compress_bound(plain.len()));
                zstd_safe::compress(&mut packed, plain, level).ok()?;
                packed
            }
        };
        Some([varints(&[plain.len() as u64]), packed].concat())
    }
}

pub(super) fn varints(numbers: &[u64]) -> Vec<u8> {
    let mut encoded = Vec::new();
    numbers.iter().for_each(|it| encode_varint(*it, &mut encoded));
    encoded
}

pub(super) fn varint(input: &mut &[u8]) -> Result<u64> {
    decode_varint(input).map_err(|_| damaged("a number is cut off"))
}

pub(super) fn limited(bytes: u64) -> Result<usize> {
    if bytes > MAX_BLOCK_BYTES {
        return Err(unsupported(&format!("a block of over {MAX_BLOCK_BYTES} bytes")));
    }
    Ok(bytes as usize)
}

pub(super) fn masked_crc(content: &[u8], compression: u8) -> u32 {
    let crc = crc32c::crc32c_append(crc32c::crc32c(content), &[compression]);
    crc.rotate_right(15).wrapping_add(0xa282_ead8)
}

/// Checks a block against its trailer, and decompresses it.
pub(super) fn unpack(stored: &[u8], checksum: u8) -> Result<Vec<u8>> {
    let Some((content, &[compression, ref expected @ ..])) =
        stored.split_last_chunk::<TRAILER_BYTES>()
    else {
        return Err(damaged("a block is cut off"));
    };
    let actual = match checksum {
        CRC32C => masked_crc(content, compression),
        XXH3 => {
            xxhash_rust::xxh3::xxh3_64(content) as u32
                ^ u32::from(compression).wrapping_mul(0x6b90_83d9)
        }
        _ => return Err(unsupported("checksums other than CRC32C and XXH3")),
    };
    if actual.to_le_bytes() != *expected {
        return Err(damaged("a block does not match its checksum"));
    } else if compression == PLAIN {
        return Ok(content.to_vec());
    }
    // Snappy's own format starts with the size too.
    let mut packed = content;
    let mut plain = vec![0_u8; limited(varint(&mut packed)?)?];
    let size = match compression {
        SNAPPY => snap::raw::Decoder::new().decompress(content, &mut plain).ok(),
        LZ4 => lz4_flex::block::decompress_into(packed, &mut plain).ok(),
        ZSTD => zstd_safe::decompress(&mut plain[..], packed).ok(),
        _ => return Err(unsupported("a compression other than Zstandard, LZ4 and Snappy")),
    };
    if size == Some(plain.len()) {
        Ok(plain)
    } else {
        Err(damaged("a block cannot be decompressed"))
    }
}

/// Where a block lies in its file. The size excludes the trailer.
#[derive(Clone, Copy)]
pub(super) struct Handle {
    pub(super) offset: u64,
    pub(super) size: u64,
}

impl Handle {
    pub(super) fn decode(input: &mut &[u8]) -> Result<Self> {
        Ok(Self { offset: varint(input)?, size: varint(input)? })
    }

    pub(super) fn encode(self) -> Vec<u8> {
        varints(&[self.offset, self.size])
    }

    pub(super) fn end(self) -> u64 {
        self.offset.saturating_add(self.size).saturating_add(TRAILER_BYTES as u64)
    }
}

#[derive(Default)]
pub(super) struct BlockWriter {
    pub(super) content: Vec<u8>,
    pub(super) last_key: Vec<u8>,
    /// The offsets of whole keys, among which RocksDB searches.
    restarts: Vec<u32>,
    entries: usize,
}

impl BlockWriter {
    pub(super) fn add(&mut self, key: &[u8], value: &[u8]) {
        const RESTART_INTERVAL: usize = 16;
        if self.entries.is_multiple_of(RESTART_INTERVAL) {
            self.restarts.push(self.content.len() as u32);
            self.last_key.clear();
        }
        let shared = key.iter().zip(&self.last_key).take_while(|(a, b)| a == b).count();
        for size in [shared, key.len() - shared, value.len()] {
            encode_varint(size as u64, &mut self.content);
        }
        self.content.extend_from_slice(&key[shared..]);
        self.content.extend_from_slice(value);
        key.clone_into(&mut self.last_key);
        self.entries += 1;
    }

    /// Appends the block to `file`.
    pub(super) fn finish(self, compression: Compression, file: &mut Vec<u8>) -> Handle {
        let mut plain = self.content;
        self.restarts.iter().for_each(|it| plain.put_u32_le(*it));
        plain.put_u32_le(self.restarts.len() as u32);
        let (kind, content) = match compression.compress(&plain) {
            Some(packed) if packed.len() < plain.len() => (compression.id().0, packed),
            _ => (PLAIN, plain),
        };
        let handle = Handle { offset: file.len() as u64, size: content.len() as u64 };
        file.extend_from_slice(&content);
        file.push(kind);
        file.put_u32_le(masked_crc(&content, kind));
        handle
    }
}

/// Walks through the entries of a block.
#[derive(Default)]
pub(super) struct BlockReader {
    pub(super) content: Vec<u8>,
    pub(super) key: Vec<u8>,
    /// The next entry starts at its end.
    value: Range<usize>,
}

fn malformed<T>(part: Option<T>) -> Result<T> {
    part.ok_or_else(|| damaged("a block is malformed"))
}

impl BlockReader {
    pub(super) fn new(mut content: Vec<u8>) -> Result<Self> {
        let restarts = u32::from_le_bytes(*malformed(content.last_chunk())?) as usize;
        content.truncate(malformed(content.len().checked_sub(4 * (restarts + 1)))?);
        Ok(Self { content, ..Self::default() })
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.value.end == self.content.len()
    }

    pub(super) fn value(&self) -> &[u8] {
        &self.content[self.value.clone()]
    }

    pub(super) fn advance(&mut self) -> Result<()> {
        let mut rest = &self.content[self.value.end..];
        let mut size = || varint(&mut rest).map(|it| it as usize);
        let (shared, unshared, value) = (size()?, size()?, size()?);
        let suffix = malformed(rest.split_off(..unshared))?;
        let fits = shared <= self.key.len() && shared + unshared <= MAX_KEY_BYTES;
        malformed(rest.get(..value).filter(|_| fits))?;
        self.key.truncate(shared);
        self.key.extend_from_slice(suffix);
        let start = self.content.len() - rest.len();
        self.value = start..start + value;
        Ok(())
    }

    /// Reads an entry of the compact index that format 4 has introduced. Its values have no size, and
    /// after a shortened key they hold only the difference from the size of the `previous` block.
    pub(super) fn next_compact_handle(&mut self, previous: Option<Handle>) -> Result<Handle> {
        let mut rest = &self.content[self.value.end..];
        let (shared, unshared) = (varint(&mut rest)?, varint(&mut rest)? as usize);
        malformed(rest.split_off(..unshared))?;
        let handle = if shared == 0 {
            Handle::decode(&mut rest)?
        } else {
            let (previous, zigzag) = (malformed(previous)?, varint(&mut rest)?);
            let difference = (zigzag >> 1) ^ (zigzag & 1).wrapping_neg();
            Handle { offset: previous.end(), size: previous.size.wrapping_add(difference) }
        };
        self.value.end = self.content.len() - rest.len();
        Ok(handle)
    }
}
