//! Turns sorted rows into a file for each of TiKV's column families. Pure.
//!
//! TiKV ingests a file unchanged if its keys stay the same. It then needs its own properties in the
//! file to estimate the size of Regions, to split them and to collect garbage.
use super::record::{Family, TS_BYTES, Write, entry_key};
use super::table::{Compression, TableWriter};
use crate::proto::backup::File;
use bytes::BufMut;
use crc::{CRC_64_XZ, Crc, Table};
use std::collections::BTreeMap;

pub(super) static CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_XZ);

/// Files are built in memory, and uploaded in one request.
const MAX_FILE_BYTES: usize = 16 << 20;
/// A restore splits Regions only between files.
const MAX_ROW_BYTES: u64 = 64 << 20;

/// The distances between the keys in `tikv.range_index`.
const RANGE_BYTES: u64 = 4 << 20;
const RANGE_KEYS: u64 = 40 << 10;
/// The distance between the keys in `tikv.rows_index`.
const INDEX_ROWS: u64 = 10_000;

pub(super) struct Files {
    default: FamilyFile,
    write: FamilyFile,
    /// The lowest and the highest timestamp.
    times: (u64, u64),
    deletes: u64,
    rows_index: KeyIndex,
}

impl Files {
    pub(super) fn new(compression: Compression) -> Self {
        Self {
            default: FamilyFile::new(Family::Default, compression),
            write: FamilyFile::new(Family::Write, compression),
            times: (u64::MAX, 0),
            deletes: 0,
            rows_index: KeyIndex::default(),
        }
    }

    /// Adds a put or a deletion. As in TiKV's own imports, it starts and commits at one timestamp.
    pub(super) fn add(&mut self, key: &[u8], ts: u64, value: Option<&[u8]>) {
        let (write, value) = (Write::of(value), value.unwrap_or_default());
        self.write.add(entry_key(key, ts), &write.encode(ts));
        if write == Write::Long {
            self.default.add(entry_key(key, ts), value);
            self.default.count(key, value);
        } else {
            self.write.count(key, value);
        }
        self.times = (self.times.0.min(ts), self.times.1.max(ts));
        self.deletes += u64::from(write == Write::Delete);
        if self.write.keys % INDEX_ROWS == 1 {
            self.index_row();
        }
    }

    /// Adds a raw row, given its entry.
    pub(super) fn add_raw(&mut self, key: &[u8], value: &[u8], entry: (Vec<u8>, Vec<u8>)) {
        self.default.add(entry.0, &entry.1);
        self.default.count(key, value);
    }

    fn index_row(&mut self) {
        let FamilyFile { last_key, keys, .. } = &self.write;
        let row = &last_key[..last_key.len().saturating_sub(TS_BYTES)];
        self.rows_index.add(row, keys - self.rows_index.keys, *keys);
    }

    pub(super) fn is_full(&self) -> bool {
        self.default.table.bytes() + self.write.table.bytes() >= MAX_FILE_BYTES
            || self.default.bytes + self.write.bytes >= MAX_ROW_BYTES
    }

    /// Returns the description and the content of each file that is not empty. A name has only its suffix.
    pub(super) fn finish(mut self) -> Vec<(File, Vec<u8>)> {
        self.index_row();
        let numbers = [
            ("tikv.min_ts", self.times.0),
            ("tikv.max_ts", self.times.1),
            ("tikv.num_rows", self.write.keys),
            ("tikv.num_versions", self.write.keys),
            ("tikv.num_puts", self.write.keys - self.deletes),
            ("tikv.num_deletes", self.deletes),
            ("tikv.max_row_versions", 1),
            ("tikv.num_errors", 0),
        ];
        let mut properties =
            BTreeMap::from(numbers.map(|(name, it)| (name, it.to_be_bytes().to_vec())));
        properties.insert("tikv.rows_index", self.rows_index.encoded);
        self.default
            .finish(BTreeMap::new())
            .into_iter()
            .chain(self.write.finish(properties))
            .collect()
    }
}

/// A sample of a file's keys, each with a size and the number of keys up to it.
#[derive(Default)]
struct KeyIndex {
    encoded: Vec<u8>,
    size: u64,
    keys: u64,
}

impl KeyIndex {
    fn add(&mut self, key: &[u8], size: u64, keys: u64) {
        if keys > self.keys {
            self.encoded.put_u64(key.len() as u64);
            self.encoded.put_slice(key);
            self.encoded.put_u64(size);
            self.encoded.put_u64(keys);
            (self.size, self.keys) = (size, keys);
        }
    }
}

struct FamilyFile {
    table: TableWriter,
    description: File,
    last_key: Vec<u8>,
    bytes: u64,
    keys: u64,
    range_index: KeyIndex,
}

impl FamilyFile {
    fn new(family: Family, compression: Compression) -> Self {
        Self {
            table: TableWriter::new(compression),
            description: File {
                name: family.suffix(),
                cf: family.name().into(),
                ..File::default()
            },
            last_key: Vec::new(),
            bytes: 0,
            keys: 0,
            range_index: KeyIndex::default(),
        }
    }

    fn add(&mut self, key: Vec<u8>, value: &[u8]) {
        self.table.add(&key, value);
        self.bytes += (key.len() + value.len()) as u64;
        self.keys += 1;
        let index = &mut self.range_index;
        if self.keys == 1
            || self.bytes - index.size >= RANGE_BYTES
            || self.keys - index.keys >= RANGE_KEYS
        {
            index.add(&key, self.bytes, self.keys);
        }
        self.last_key = key;
    }

    /// Counts a row whose value is in this file. BR compares the totals with `ADMIN CHECKSUM TABLE`.
    fn count(&mut self, key: &[u8], value: &[u8]) {
        let mut digest = CRC.digest();
        digest.update(key);
        digest.update(value);
        self.description.crc64xor ^= digest.finalize();
        self.description.total_kvs += 1;
        self.description.total_bytes += (key.len() + value.len()) as u64;
    }

    fn finish(mut self, mut properties: BTreeMap<&str, Vec<u8>>) -> Option<(File, Vec<u8>)> {
        self.range_index.add(&self.last_key, self.bytes, self.keys);
        properties.insert("tikv.range_index", self.range_index.encoded);
        Some((self.description, self.table.finish(properties)?))
    }
}
