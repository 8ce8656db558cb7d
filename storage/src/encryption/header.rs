//! The header of an encrypted file: a fixed mark, and a slot for each segment.
//!
//! ```text
//! mark, 96 bytes | data key's id u32 | nonce, 16 bytes | start u64 | CRC-32C u32 | further slots
//! ```
//! Numbers are little endian. Only files of the Raft log have several slots. Each checksum
//! continues the previous one, so a slot is valid only after the slots that it was written after.
use std::sync::LazyLock;

/// Length of the header of an encrypted file.
pub const HEADER_BYTES: usize = MARK_BYTES + SLOT_BYTES;
pub(crate) const MARK_BYTES: usize = 96;
pub(crate) const SLOT_BYTES: usize = 32;

const NOTICE: &[u8; 87] =
    b"- this directory is encrypted: it needs its keys, and a build with encryption at rest -";

/// The mark is a record of RocksDB's manifest that names [`NOTICE`] as the comparator. Older builds
/// therefore refuse the directory, and quote that text. No plain file of a node can start this way.
static MARK: LazyLock<Vec<u8>> = LazyLock::new(|| {
    const FULL_RECORD: u8 = 1;
    const COMPARATOR: u8 = 1;
    let length = NOTICE.len() as u8;
    let record = [&[FULL_RECORD, COMPARATOR, length][..], NOTICE].concat();
    let masked = crc32c::crc32c(&record).rotate_right(15).wrapping_add(0xa282_ead8);
    [&masked.to_le_bytes()[..], &[length + 2, 0], &record].concat()
});

/// Returns whether a file that starts with `head` is encrypted.
#[must_use]
pub fn is_encrypted(head: &[u8]) -> bool {
    head.starts_with(&MARK)
}

/// Names the keystream of a file's content from `start` on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Segment {
    pub(crate) key: u32,
    pub(crate) nonce: [u8; 16],
    pub(crate) start: u64,
}

impl Segment {
    /// Returns the slot that follows one with the checksum `previous`, and its own checksum.
    pub(crate) fn slot(&self, previous: u32) -> (Vec<u8>, u32) {
        let fields = [&self.key.to_le_bytes()[..], &self.nonce, &self.start.to_le_bytes()].concat();
        let checksum = crc32c::crc32c_append(previous, &fields);
        ([&fields[..], &checksum.to_le_bytes()].concat(), checksum)
    }
}

/// Returns the header of a file with one segment.
pub(crate) fn encode(first: &Segment) -> Vec<u8> {
    [&MARK[..], &first.slot(0).0].concat()
}

/// Returns the segments in `header` with their checksums, up to the first slot that is not intact.
pub(crate) fn decode(header: &[u8]) -> impl Iterator<Item = (Segment, u32)> {
    let slots = header.strip_prefix(&MARK[..]).unwrap_or_default();
    slots.as_chunks::<SLOT_BYTES>().0.iter().scan(0, |previous, slot| {
        let segment = Segment {
            key: u32::from_le_bytes(*slot.first_chunk()?),
            nonce: *slot[4..].first_chunk()?,
            start: u64::from_le_bytes(*slot[20..].first_chunk()?),
        };
        let (expected, checksum) = segment.slot(*previous);
        *previous = checksum;
        (expected == slot).then_some((segment, checksum))
    })
}
