//! Benchmark keys and values. Pure: the seed determines everything.
use bytes::Bytes;

/// Length of the stamp that identifies which write produced a value.
pub const STAMP_BYTES: usize = 8;
/// Length of a key, excluding its prefix.
const KEY_BYTES: usize = 16;
/// Size of the random pool that values are sliced from.
const POOL_BYTES: usize = 1 << 20;
/// The URL-safe characters used in keys.
const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// A fast random source (SplitMix64). Not for secrets.
#[derive(Clone, Debug)]
pub struct Random(u64);

impl Random {
    /// Creates a deterministic generator from `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Returns the next 64 random bits.
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.0)
    }

    /// Returns a number below `bound`, which must be positive. Uniform enough for a benchmark.
    pub fn below(&mut self, bound: u32) -> u32 {
        let scaled = (self.next() >> 32) * u64::from(bound);
        u32::try_from(scaled >> 32).expect("invariant: the result is below a u32 bound")
    }
}

/// Scrambles the bits of `number` bijectively.
fn mix(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

/// All keys of a run. They are spread evenly, printable by default, and computed when needed.
#[derive(Clone, Debug)]
pub struct Keys {
    prefix: &'static str,
    first: u64,
    count: u32,
    is_binary: bool,
}

impl Keys {
    /// Returns `count` distinct keys, each `prefix` followed by 16 bytes.
    #[must_use]
    pub fn new(prefix: &'static str, count: u32) -> Self {
        Self { prefix, first: 0, count, is_binary: false }
    }

    /// Returns `count` keys in the same format as [`Keys::new`], but disjoint from them.
    #[must_use]
    pub fn others(prefix: &'static str, count: u32) -> Self {
        Self { prefix, first: 1 << 32, count, is_binary: false }
    }

    /// If `is_binary`, uses all byte values, so that the keys fall into all initial Regions.
    #[must_use]
    pub fn binary_if(self, is_binary: bool) -> Self {
        Self { is_binary, ..self }
    }

    fn suffix(&self, id: u64) -> [u8; KEY_BYTES] {
        let bits = (u128::from(mix(id)) << 64) | u128::from(mix(!id));
        match self.is_binary {
            true => bits.to_be_bytes(),
            false => std::array::from_fn(|i| ALPHABET[(bits >> (122 - 6 * i)) as usize & 63]),
        }
    }

    fn with_id(&self, id: u64) -> Bytes {
        [self.prefix.as_bytes(), &self.suffix(id)].concat().into()
    }

    /// Returns a key in the same format that no other set contains, and that differs for each `id`.
    #[must_use]
    pub fn fresh(&self, id: u64) -> Bytes {
        self.with_id((2 << 32) + id)
    }

    /// Returns all indexes, in the byte order of their keys.
    #[must_use]
    pub fn order(&self) -> Vec<u32> {
        let keyed = |index| (self.suffix(self.first + u64::from(index)), index);
        let mut all = Vec::from_iter((0..self.count).map(keyed));
        all.sort_unstable_by_key(|(suffix, _)| u128::from_be_bytes(*suffix));
        all.iter().map(|(_, index)| *index).collect()
    }

    /// Returns all keys in byte order.
    #[must_use]
    pub fn sorted(&self) -> Vec<Bytes> {
        self.order().into_iter().map(|index| self.get(index)).collect()
    }

    /// Returns the number of keys.
    #[must_use]
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Returns the key at `index`, which must be below [`Keys::count`].
    #[must_use]
    pub fn get(&self, index: u32) -> Bytes {
        assert!(index < self.count, "there are only {} keys", self.count);
        self.with_id(self.first + u64::from(index))
    }
}

/// A source of incompressible, fixed-length values.
#[derive(Clone, Debug)]
pub struct Values {
    pool: Bytes,
    length: usize,
}

impl Values {
    /// Creates a source of `length`-byte values. `length` must be at least [`STAMP_BYTES`].
    #[must_use]
    pub fn new(seed: u64, length: usize) -> Self {
        assert!(length >= STAMP_BYTES, "a value must be long enough for its stamp");
        let mut random = Random::new(seed);
        let words = (POOL_BYTES + length).div_ceil(8);
        let pool: Vec<u8> = (0..words).flat_map(|_| random.next().to_le_bytes()).collect();
        Self { pool: pool.into(), length }
    }

    /// Returns the length of each value in bytes.
    #[must_use]
    pub fn length(&self) -> usize {
        self.length
    }

    /// Appends a value stamped with the id `write`.
    pub fn append(&self, write: u64, random: &mut Random, out: &mut Vec<u8>) {
        let at = random.below(POOL_BYTES as u32) as usize;
        out.extend_from_slice(&write.to_le_bytes());
        out.extend_from_slice(&self.pool[at..at + self.length - STAMP_BYTES]);
    }

    /// Like [`Values::append`], but returns the value.
    pub fn make(&self, write: u64, random: &mut Random) -> Vec<u8> {
        let mut value = Vec::with_capacity(self.length);
        self.append(write, random, &mut value);
        value
    }

    /// Returns the write id stamped on `value`, or `None` if the value is too short.
    #[must_use]
    pub fn stamp(value: &[u8]) -> Option<u64> {
        value.first_chunk::<STAMP_BYTES>().map(|stamp| u64::from_le_bytes(*stamp))
    }
}

#[cfg(test)]
mod tests;
