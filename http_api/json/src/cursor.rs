//! Pagination cursors. They are opaque to clients, and any node in the cluster can decode them.
//!
//! ```text
//! b64url( version 1 | flags 1 | length of start 4 | read at 8 | start | end | question 8 | mac 8 )
//! ```
//! `read at` is the timestamp shared by all pages of a transactional scan (0 if there is none).
//! `start` and `end` are the stored keys that bound the remaining range. `question` is a hash of
//! the original parameters, so that the cursor cannot be used with different ones. `mac` detects
//! corruption and casual tampering. It need not be secure, because the remaining range must lie
//! within the requested one.
use crate::error::Problem;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::{Buf, BufMut, Bytes};
use troupe_types::raw_value::value_hash;
use troupe_types::{ClusterId, Code, KeyRange, Timestamp};

const VERSION: u8 = 2;
const HASH_LEN: usize = 8;
const HEAD_LEN: usize = 14;

/// The listing parameters that a cursor is bound to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListingParams {
    pub range: KeyRange,
    /// Other parameters that affect the result, one bit each: see [`flags`].
    pub flags: u8,
}

/// Bits of [`ListingParams::flags`].
pub mod flags {
    pub const REVERSE: u8 = 1;
    pub const KEYS_ONLY: u8 = 2;
    /// A listing of Regions.
    pub const REGIONS: u8 = 4;
    /// A listing of locks.
    pub const LOCKS: u8 = 8;
    /// A scan inside a transaction.
    pub const STEP: u8 = 16;
    /// A key's history; [`super::Place::read_ts`] is the newest version of the next page.
    pub const HISTORY: u8 = 32;
    /// A listing of leases, or of the keys attached to a lease.
    pub const LEASES: u8 = 64;
    /// A listing of pinned boundaries.
    pub const BOUNDARIES: u8 = 128;
    /// A check of placement rules.
    pub const PLACEMENT: u8 = REGIONS | BOUNDARIES;

    /// Returns the flags for a scan.
    #[must_use]
    pub const fn of(reverse: bool, keys_only: bool) -> u8 {
        (if reverse { REVERSE } else { 0 }) | (if keys_only { KEYS_ONLY } else { 0 })
    }
}

impl ListingParams {
    fn hash(&self, more: &[u8]) -> u64 {
        let mut bytes = Vec::with_capacity(self.range.start.len() + self.range.end.len() + 9);
        bytes.put_u8(self.flags);
        bytes.put_u64(self.range.start.len() as u64);
        bytes.put_slice(&self.range.start);
        bytes.put_slice(&self.range.end);
        if !more.is_empty() {
            bytes.put_slice(more);
            bytes.put_u64(more.len() as u64);
        }
        value_hash(&bytes)
    }
}

/// The position at which a listing resumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    /// The remaining range.
    pub rest: KeyRange,
    /// The read timestamp of all pages; 0 if each page is read from its own snapshot.
    pub read_ts: Timestamp,
}

impl Place {
    /// Creates a position in a listing that has no fixed read timestamp.
    #[must_use]
    pub fn new(rest: KeyRange) -> Self {
        Self { rest, read_ts: Timestamp::ZERO }
    }
}

/// Encodes a cursor that resumes at `place`.
#[must_use]
pub fn encode(cluster: ClusterId, question: &ListingParams, place: &Place) -> String {
    encode_with(cluster, question, &[], place)
}

/// Like [`encode`], but also binds the cursor to `more` parameters.
pub fn encode_with(
    cluster: ClusterId,
    question: &ListingParams,
    more: &[u8],
    place: &Place,
) -> String {
    let Place { rest, read_ts } = place;
    let mut bytes = Vec::new();
    bytes.put_u8(VERSION);
    bytes.put_u8(question.flags);
    bytes.put_u32(u32::try_from(rest.start.len()).expect("invariant: keys are short"));
    bytes.put_u64(read_ts.get());
    bytes.put_slice(&rest.start);
    bytes.put_slice(&rest.end);
    bytes.put_u64(question.hash(more));
    let mac = mac(cluster, &bytes);
    bytes.put_u64(mac);
    URL_SAFE_NO_PAD.encode(bytes)
}

fn mac(cluster: ClusterId, bytes: &[u8]) -> u64 {
    let mut keyed = Vec::with_capacity(bytes.len() + HASH_LEN);
    keyed.put_u64(cluster.get());
    keyed.put_slice(bytes);
    value_hash(&keyed)
}

/// Decodes a cursor produced by [`encode`].
///
/// # Errors
/// `BAD_CURSOR` if it was modified, or was issued by another cluster or for other parameters.
pub fn decode(cluster: ClusterId, question: &ListingParams, text: &str) -> Result<Place, Problem> {
    decode_with(cluster, question, &[], text)
}

/// Decodes a cursor produced by [`encode_with`].
pub fn decode_with(
    cluster: ClusterId,
    question: &ListingParams,
    more: &[u8],
    text: &str,
) -> Result<Place, Problem> {
    let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| bad("it is malformed"))?;
    if bytes.len() < HEAD_LEN + 2 * HASH_LEN {
        return Err(bad("it is too short"));
    }
    let (body, mut sum) = bytes.split_at(bytes.len() - HASH_LEN);
    if mac(cluster, body) != sum.get_u64() {
        return Err(bad("it was modified, or was issued by another cluster"));
    }
    let (body, mut asked) = body.split_at(body.len() - HASH_LEN);
    let (mut head, keys) = body.split_at(HEAD_LEN);
    let (version, flags, start_len) = (head.get_u8(), head.get_u8(), head.get_u32() as usize);
    let read_ts = Timestamp(head.get_u64());
    if version != VERSION || start_len > keys.len() {
        return Err(bad("it was issued by a different server version"));
    }
    if flags != question.flags || asked.get_u64() != question.hash(more) {
        return Err(bad("it belongs to a request with different parameters"));
    }
    let (start, end) = keys.split_at(start_len);
    let rest = KeyRange::new(Bytes::copy_from_slice(start), Bytes::copy_from_slice(end));
    if !question.range.covers(&rest) {
        return Err(bad("it lies outside the requested range"));
    }
    Ok(Place { rest, read_ts })
}

fn bad(why: &str) -> Problem {
    Problem::new(
        Code::BadCursor,
        format!("the cursor cannot be used: {why}; start again without a cursor"),
    )
}

#[cfg(test)]
mod tests;
