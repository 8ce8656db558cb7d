//! Chooses the operations of a workload, and their keys. Pure.
use super::data::{Keys, Random};
use super::options::{TransferKind, Workload};
use bytes::Bytes;

/// The skew of YCSB's popular keys.
const THETA: f64 = 0.99;
/// YCSB draws one of this many ranks, and hashes it to a key.
const RANKS: f64 = 1e10;
const ZETA_OF_RANKS: f64 = 26.469_028_201_783;
const MAX_SCAN_ROWS: u32 = 100;
const MULTI_GET_KEYS: usize = 32;

/// One operation. A number stands for one of the preloaded keys.
#[derive(Debug, PartialEq)]
pub enum Step {
    Get(Bytes),
    /// Distinct keys, scattered over the key space.
    MultiGet(Vec<Bytes>),
    Put(u32),
    /// A get and then a put, which are not atomic.
    ReadModifyWrite(u32),
    Insert,
    /// There are at least `rows` rows from `start` to before `end`.
    Scan {
        start: Bytes,
        end: Bytes,
        rows: usize,
    },
    Transfer(TransferKind),
}

/// The state that the clients of one thread share.
pub struct Mix {
    workload: Workload,
    popular: Zipfian,
    /// The preloaded keys in order, if the workload scans.
    sorted: Vec<Bytes>,
    /// The keys of acknowledged inserts, oldest first.
    pub inserted: Vec<Bytes>,
}

impl Mix {
    /// Prepares `workload`, in time that grows with the number of keys.
    #[must_use]
    pub fn new(workload: Workload, keys: &Keys) -> Self {
        let scans = matches!(workload, Workload::Scan | Workload::YcsbE);
        let sorted = if scans { keys.sorted() } else { Vec::new() };
        let popular = match workload {
            Workload::YcsbD => Zipfian::new(keys.count().into(), zeta(keys.count())),
            _ => Zipfian::new(RANKS, ZETA_OF_RANKS),
        };
        Self { workload, popular, sorted, inserted: Vec::new() }
    }

    /// Draws the next operation.
    pub fn next(&self, keys: &Keys, random: &mut Random) -> Step {
        use Workload::*;
        if let Some(kind) = self.workload.transfers() {
            return Step::Transfer(kind);
        }
        let number = match self.workload {
            YcsbD => self.popular.next(random) as u32,
            YcsbA | YcsbB | YcsbC | YcsbE | YcsbF => {
                Random::new(self.popular.next(random)).below(keys.count())
            }
            _ => random.below(keys.count()),
        };
        match (self.workload, random.below(100)) {
            (Put | KvPut, _) | (Mixed | YcsbA, ..50) | (YcsbB, ..5) => Step::Put(number),
            (YcsbD | YcsbE, ..5) => Step::Insert,
            (YcsbF, ..50) => Step::ReadModifyWrite(number),
            (YcsbD, _) => Step::Get(self.recent(keys, number)),
            (YcsbE, _) => self.scan(&keys.get(number), 1 + random.below(MAX_SCAN_ROWS)),
            (Scan, _) => self.scan(&keys.get(number), MAX_SCAN_ROWS),
            (MultiGet, _) => {
                let consecutive = (number..keys.count()).chain(0..number).take(MULTI_GET_KEYS);
                Step::MultiGet(consecutive.map(|number| keys.get(number)).collect())
            }
            _ => Step::Get(keys.get(number)),
        }
    }

    /// Returns the key that was written `age` keys before the newest.
    fn recent(&self, keys: &Keys, age: u32) -> Bytes {
        let inserted = self.inserted.iter().rev().nth(age as usize).cloned();
        inserted.unwrap_or_else(|| keys.get(keys.count() - 1 - (age - self.inserted.len() as u32)))
    }

    /// A scan has an end as well as a limit, because etcd would count all keys after its start.
    fn scan(&self, start: &Bytes, rows: u32) -> Step {
        let rest = &self.sorted[self.sorted.partition_point(|key| key < start)..];
        let rows = rest.len().min(rows as usize);
        // All keys have the same length, so no other one sorts between the last and its extension.
        Step::Scan { start: start.clone(), end: [&rest[rows - 1][..], b"-"].concat().into(), rows }
    }
}

/// Draws numbers below `count`, of which 0 is the most frequent. From Gray et al., "Quickly generating
/// billion-record synthetic databases".
struct Zipfian {
    count: f64,
    zeta: f64,
    eta: f64,
}

fn zeta(count: u32) -> f64 {
    (1..=count).map(|rank| f64::from(rank).powf(-THETA)).sum()
}

impl Zipfian {
    /// `total` is [`zeta`] of `count`.
    fn new(count: f64, total: f64) -> Self {
        let eta = (1.0 - (2.0 / count).powf(1.0 - THETA)) / (1.0 - zeta(2) / total);
        Self { count, zeta: total, eta }
    }

    fn next(&self, random: &mut Random) -> u64 {
        let uniform = (random.next() >> 11) as f64 / (1_u64 << 53) as f64;
        let number = match uniform * self.zeta {
            ..1.0 => 0.0,
            scaled if scaled < zeta(2) => 1.0,
            _ => self.count * (self.eta * (uniform - 1.0) + 1.0).powf(1.0 / (1.0 - THETA)),
        };
        number.min(self.count - 1.0) as u64
    }
}

#[cfg(test)]
mod tests;
