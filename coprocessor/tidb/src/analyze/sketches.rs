//! Summaries of many values in little memory.
use crate::error::{Error, Result};
use crate::session::Session;
use crate::tipb::{self, Bucket};
use bytes::Bytes;
use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

/// The work of adding a value to the sketches, apart from its length.
pub(super) const VALUE_WORK: usize = 200;
/// Estimated memory of a bucket or a sample, apart from its values.
const ENTRY_BYTES: usize = 96;
const HASH_BYTES: usize = 16;
const MAX_DEPTH: u32 = 1024;

fn hash(value: &[u8]) -> (u64, u64) {
    mur3::murmurhash3_x64_128(value, 0)
}

/// Returns a random number for a row, which depends only on its key and the snapshot.
pub(super) fn random_weight(key: &[u8], session: &Session) -> i64 {
    let ts = session.environment.read_ts.get();
    (mur3::murmurhash3_x64_128(key, (ts ^ ts >> 32) as u32).0 >> 1).cast_signed()
}

/// Flajolet and Martin's estimate of the number of distinct values.
#[derive(Clone)]
pub(super) struct DistinctSketch {
    /// Only hashes without any of these bits are kept.
    mask: u64,
    hashes: BTreeSet<u64>,
    limit: usize,
}

impl DistinctSketch {
    /// All `copies` of such a sketch in a request share a quarter of its memory.
    pub(super) fn new(limit: u64, copies: usize, session: &Session) -> Self {
        let room = session.environment.max_bytes / 4 / HASH_BYTES / copies;
        Self { mask: 0, hashes: BTreeSet::new(), limit: room.min(limit as usize) }
    }

    pub(super) fn add(&mut self, value: &[u8]) {
        let hash = hash(value).0;
        if hash & self.mask != 0 {
            return;
        }
        self.hashes.insert(hash);
        if self.hashes.len() > self.limit {
            self.mask = self.mask << 1 | 1;
            self.hashes.retain(|it| it & self.mask == 0);
        }
    }

    pub(super) fn bytes(&self) -> usize {
        HASH_BYTES * self.hashes.len()
    }

    pub(super) fn message(&self) -> tipb::FmSketch {
        tipb::FmSketch { mask: self.mask, hashset: self.hashes.iter().copied().collect() }
    }
}

/// A count-min sketch, which estimates how often a value occurs. It is empty if TiDB wants none.
pub(super) struct FrequencySketch {
    rows: Vec<Vec<u32>>,
}

impl FrequencySketch {
    /// `copies` is the number of such sketches in the request.
    pub(super) fn new(depth: u32, width: u32, copies: usize, session: &Session) -> Result<Self> {
        if depth > MAX_DEPTH {
            return Err(Error::invalid(format!("the depth of a sketch exceeds {MAX_DEPTH}")));
        }
        let depth = if width == 0 { 0 } else { depth as usize };
        session
            .check_memory((depth * (4 * width as usize + ENTRY_BYTES)).saturating_mul(copies))?;
        Ok(Self { rows: (0..depth).map(|_| vec![0; width as usize]).collect() })
    }

    pub(super) fn add(&mut self, value: &[u8], count: i32) {
        let (first, step) = hash(value);
        for (row, i) in self.rows.iter_mut().zip(0..) {
            let position = (first.wrapping_add(step.wrapping_mul(i)) % row.len() as u64) as usize;
            row[position] = row[position].saturating_add_signed(count);
        }
    }

    pub(super) fn work(&self) -> usize {
        8 * self.rows.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.rows.first().map_or(0, |row| self.rows.len() * (4 * row.len() + ENTRY_BYTES))
    }

    pub(super) fn message(&self, top_n: Vec<tipb::CmSketchTopN>) -> Option<tipb::CmSketch> {
        let rows =
            Vec::from_iter(self.rows.iter().map(|it| tipb::CmSketchRow { counters: it.clone() }));
        (!rows.is_empty()).then_some(tipb::CmSketch { rows, top_n })
    }
}

/// Divides sorted values into buckets of similar size. When it runs out of buckets, it joins each two.
pub(super) struct Histogram {
    buckets: Vec<Bucket>,
    max_buckets: usize,
    bucket_rows: u64,
    distinct: u64,
    /// Whether each bucket counts its distinct values too.
    counts_by_bucket: bool,
    pub(super) bytes: usize,
}

fn bucket_bytes(bucket: &Bucket) -> usize {
    ENTRY_BYTES + bucket.lower_bound.len() + bucket.upper_bound.len()
}

impl Histogram {
    pub(super) fn new(max_buckets: u64, counts_by_bucket: bool) -> Self {
        let max_buckets = max_buckets.max(1) as usize;
        Self {
            buckets: Vec::new(),
            max_buckets,
            bucket_rows: 1,
            distinct: 0,
            counts_by_bucket,
            bytes: 0,
        }
    }

    fn has_room(&self) -> bool {
        let count = |from_end| self.buckets.iter().nth_back(from_end).map(|it| it.count);
        count(0).is_some_and(|total| total - count(1).unwrap_or(0) < self.bucket_rows)
    }

    fn join_pairs(&mut self) {
        let join = |pair: &[Bucket]| Bucket {
            lower_bound: pair[0].lower_bound.clone(),
            ndv: pair.iter().map(|it| it.ndv).sum(),
            ..pair[pair.len() - 1].clone()
        };
        self.buckets = self.buckets.chunks(2).map(join).collect();
        self.bytes = self.buckets.iter().map(bucket_bytes).sum();
        self.bucket_rows = self.bucket_rows.saturating_mul(2);
    }

    pub(super) fn add(&mut self, value: &[u8]) {
        if let Some(last) = self.buckets.last_mut().filter(|it| it.upper_bound == value) {
            (last.count, last.repeats) = (last.count + 1, last.repeats + 1);
            return;
        }
        if self.buckets.len() >= self.max_buckets && !self.has_room() {
            self.join_pairs();
        }
        let (value, count) =
            (Bytes::copy_from_slice(value), self.buckets.last().map_or(0, |it| it.count));
        let mut bucket = match self.has_room().then(|| self.buckets.pop()).flatten() {
            Some(last) => {
                self.bytes -= bucket_bytes(&last);
                last
            }
            None => Bucket { lower_bound: value.clone(), ndv: Some(0), ..Bucket::default() },
        };
        (bucket.upper_bound, bucket.count, bucket.repeats) = (value, count + 1, 1);
        bucket.ndv = bucket.ndv.map(|it| it + u64::from(self.counts_by_bucket));
        self.distinct += 1;
        self.bytes += bucket_bytes(&bucket);
        self.buckets.push(bucket);
    }

    pub(super) fn message(&self) -> tipb::Histogram {
        tipb::Histogram { ndv: self.distinct, buckets: self.buckets.clone() }
    }
}

/// Keeps the items with the highest weights. With random weights, that is a uniform sample.
/// It keeps fewer than were asked for if they would fill half the memory: worse statistics are better than none.
pub(super) struct Heaviest<W, T> {
    items: BinaryHeap<Reverse<(W, T, usize)>>,
    limit: usize,
    max_bytes: usize,
    pub(super) bytes: usize,
}

impl<W: Ord, T: Ord> Heaviest<W, T> {
    /// `copies` is the number of such samples in the request.
    pub(super) fn new(limit: u64, copies: usize, session: &Session) -> Self {
        let max_bytes = session.environment.max_bytes / 2 / copies;
        Self { items: BinaryHeap::new(), limit: limit as usize, max_bytes, bytes: 0 }
    }

    pub(super) fn add(&mut self, weight: W, item: T, bytes: usize) {
        let is_too_light =
            self.items.peek().is_some_and(|Reverse((lightest, ..))| weight < *lightest);
        if is_too_light && self.items.len() >= self.limit {
            return;
        }
        self.bytes += ENTRY_BYTES + bytes;
        self.items.push(Reverse((weight, item, ENTRY_BYTES + bytes)));
        while self.items.len() > self.limit || self.bytes > self.max_bytes {
            self.bytes -= self.items.pop().map_or(0, |Reverse((.., bytes))| bytes);
            self.limit = self.items.len().max(1).min(self.limit);
        }
    }

    pub(super) fn take(&mut self) -> Vec<(W, T)> {
        self.bytes = 0;
        self.items.drain().map(|Reverse((weight, item, _))| (weight, item)).collect()
    }
}
