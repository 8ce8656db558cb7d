//! Hashes, compressed strings and UUIDs.
use super::kernel::{Call, Kernel, kernels};
use crate::error::{Error, Result};
use crate::types::Decimal;
use crc::{CRC_32_ISO_HDLC, Crc, Table};
use md5::{Digest, Md5};
use sha1::Sha1;

static CRC: Crc<u32, Table<16>> = Crc::<u32, Table<16>>::new(&CRC_32_ISO_HDLC);
const HASH_BYTE_WORK: usize = 3;
/// UUIDs of versions 1 and 6 count ticks of 100 ns from 1582-10-15.
const TICKS_BEFORE_1970: i128 = 122_192_928_000_000_000;
const UUID_HYPHENS: [usize; 4] = [8, 13, 18, 23];

pub(super) const KERNELS: &[Kernel] = kernels! {
    MD5 => hash::<Md5>,
    SHA1 => hash::<Sha1>,
    CRC32 => |text: &[u8]| u64::from(CRC.checksum(text)),
    UncompressedLength => uncompressed_length,
    UUID => new_uuid,
    UUIDVersion => |text: &[u8]| Uuid::argument(text, "uuid_version").map(Uuid::version),
    UUIDTimestamp => |text: &[u8]| Uuid::argument(text, "uuid_timestamp").map(Uuid::unix_time),
};

fn hash<D: Digest>(text: &[u8], call: &mut Call<'_>) -> Result<String> {
    call.session.spend(HASH_BYTE_WORK * text.len())?;
    Ok(hex::encode(D::digest(text)))
}

/// `COMPRESS` puts the length before the compressed bytes, but leaves an empty string empty.
fn uncompressed_length(compressed: &[u8], call: &mut Call<'_>) -> u64 {
    if let Some((length, [_, ..])) = compressed.split_first_chunk() {
        return u32::from_le_bytes(*length).into();
    }
    if !compressed.is_empty() {
        call.session.warn(Error::Sql(1259, "ZLIB: Input data corrupted".to_owned()));
    }
    0
}

/// Returns a UUID of version 1. The clock stands still during a request, so uniqueness comes from
/// a random clock sequence and node. RFC 9562 marks such a node with the multicast bit.
fn new_uuid(call: &mut Call<'_>) -> String {
    const VARIANT: u64 = 1 << 63;
    const MULTICAST: u64 = 1 << 40;
    let ticks = call.session.now().as_nanosecond() / 100 + TICKS_BEFORE_1970;
    let (low, middle, high) = (ticks as u32, (ticks >> 32) as u16, (ticks >> 48) & 0xfff);
    let node = (call.session.random() >> 2) | VARIANT | MULTICAST;
    let mut text = format!("{low:08x}{middle:04x}1{high:03x}{node:016x}");
    UUID_HYPHENS.into_iter().for_each(|at| text.insert(at, '-'));
    text
}

#[derive(Clone, Copy)]
struct Uuid(i128);

impl Uuid {
    fn argument(text: &[u8], function: &str) -> Result<Self> {
        Self::parse(text).ok_or_else(|| {
            let text = String::from_utf8_lossy(text);
            Error::Sql(
                1411,
                format!("Incorrect string value: '{text:.128}' for function {function}"),
            )
        })
    }

    fn parse(text: &[u8]) -> Option<Self> {
        let text = match text.len() {
            32 | 36 => text,
            // TiDB takes any two bytes for braces.
            38 => &text[1..37],
            45 if text[..9].eq_ignore_ascii_case(b"urn:uuid:") => &text[9..],
            _ => return None,
        };
        text.iter().enumerate().try_fold(Self(0), |uuid, (at, byte)| {
            if text.len() == 36 && UUID_HYPHENS.contains(&at) {
                return (*byte == b'-').then_some(uuid);
            }
            Some(Self((uuid.0 << 4) | i128::from(char::from(*byte).to_digit(16)?)))
        })
    }

    /// Returns `count` bits, of which the first is `start` bits from the left.
    fn bits(self, start: u32, count: u32) -> i128 {
        (self.0 >> (128 - start - count)) & ((1 << count) - 1)
    }

    fn version(self) -> i128 {
        self.bits(48, 4)
    }

    fn unix_time(self) -> Option<Decimal> {
        let ticks = match self.version() {
            1 => (self.bits(52, 12) << 48) | (self.bits(32, 16) << 32) | self.bits(0, 32),
            6 => (self.bits(0, 48) << 12) | self.bits(52, 12),
            7 => self.bits(0, 48) * 10_000 + TICKS_BEFORE_1970,
            _ => return None,
        };
        Some(Decimal::new((ticks - TICKS_BEFORE_1970) / 10, 6))
    }
}
