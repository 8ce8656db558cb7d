//! Builds a table in memory, with TiKV's defaults: format 2 and CRC32C. Pure.
use super::block::{BlockWriter, CRC32C, Compression, varints};
use super::{ENTRIES, INDEX_TYPE, MAGIC, PROPERTIES, PUT, VERSION_AT};
use bytes::BufMut;
use std::collections::BTreeMap;
use std::mem::take;

const FORMAT: u32 = 2;
const BLOCK_BYTES: usize = 32 << 10;
/// Lets RocksDB ingest the table into any column family.
const ANY_FAMILY: u64 = i32::MAX as u64;

pub(crate) struct TableWriter {
    compression: Compression,
    file: Vec<u8>,
    data: BlockWriter,
    index: BlockWriter,
    blocks: u64,
    entries: u64,
    key_bytes: u64,
    value_bytes: u64,
}

impl TableWriter {
    pub(crate) fn new(compression: Compression) -> Self {
        let (file, data, index) = Default::default();
        Self { compression, file, data, index, blocks: 0, entries: 0, key_bytes: 0, value_bytes: 0 }
    }

    /// Adds an entry, whose key must be above all earlier ones.
    pub(crate) fn add(&mut self, key: &[u8], value: &[u8]) {
        if self.data.content.len() >= BLOCK_BYTES {
            self.end_block();
        }
        self.data.add(&[key, &PUT].concat(), value);
        self.entries += 1;
        self.key_bytes += (key.len() + PUT.len()) as u64;
        self.value_bytes += value.len() as u64;
    }

    /// Returns about how large the file is so far.
    pub(crate) fn bytes(&self) -> usize {
        self.file.len() + self.data.content.len() + self.index.content.len()
    }

    fn end_block(&mut self) {
        let last_key = take(&mut self.data.last_key);
        let handle = take(&mut self.data).finish(self.compression, &mut self.file);
        self.index.add(&last_key, &handle.encode());
        self.blocks += 1;
    }

    /// Returns the file, with `properties` besides RocksDB's own. A table without entries has none.
    pub(crate) fn finish(mut self, mut properties: BTreeMap<&str, Vec<u8>>) -> Option<Vec<u8>> {
        if self.entries == 0 {
            return None;
        }
        self.end_block();
        let mut file = self.file;
        let index = self.index.finish(self.compression, &mut file);
        let numbers = [
            ("rocksdb.column.family.id", ANY_FAMILY),
            ("rocksdb.data.size", index.offset),
            ("rocksdb.format.version", FORMAT.into()),
            ("rocksdb.index.size", index.end() - index.offset),
            ("rocksdb.num.data.blocks", self.blocks),
            (ENTRIES, self.entries),
            ("rocksdb.raw.key.size", self.key_bytes),
            ("rocksdb.raw.value.size", self.value_bytes),
        ];
        properties.extend(numbers.map(|(name, number)| (name, varints(&[number]))));
        properties.extend([
            (INDEX_TYPE, vec![0; 4]),
            ("rocksdb.comparator", "leveldb.BytewiseComparator".into()),
            ("rocksdb.compression", self.compression.id().1.into()),
            ("rocksdb.external_sst_file.global_seqno", vec![0; 8]),
            ("rocksdb.external_sst_file.version", 2_u32.to_le_bytes().into()),
        ]);
        let (mut block, mut list) = (BlockWriter::default(), BlockWriter::default());
        properties.iter().for_each(|(name, value)| block.add(name.as_bytes(), value));
        list.add(PROPERTIES.as_bytes(), &block.finish(Compression::None, &mut file).encode());
        let list = list.finish(Compression::None, &mut file);

        let mut footer = [vec![CRC32C], list.encode(), index.encode()].concat();
        footer.resize(VERSION_AT, 0);
        footer.put_u32_le(FORMAT);
        footer.put_u64_le(MAGIC);
        file.extend(footer);
        Some(file)
    }
}
