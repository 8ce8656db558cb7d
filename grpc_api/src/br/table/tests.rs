//! Checks tables against RocksDB itself, and damages them.
use super::block::{self, Handle, TRAILER_BYTES};
use super::*;
use crate::br::tests::{Entries, entries_of, table_of};
use rocksdb::{
    BlockBasedOptions, ChecksumType, DB, DBCompressionType, IteratorMode, Options, SstFileWriter,
};

const ZSTD: Compression = Compression::Zstd { level: 0 };

fn sample(count: usize) -> Entries {
    (0..count).map(|i| (format!("key {i:06}").into(), vec![i as u8; i * 7 % 600])).collect()
}

#[test]
fn rocksdb_ingests_our_tables() {
    let entries = sample(2500);
    for compression in [Compression::None, Compression::Lz4, ZSTD] {
        let folder = tempfile::tempdir().unwrap();
        let (db, path) =
            (DB::open_default(folder.path().join("db")).unwrap(), folder.path().join("a.sst"));
        // The file then needs a sequence number.
        db.put(&entries[5].0, "older").unwrap();
        std::fs::write(&path, table_of(&entries, compression)).unwrap();
        db.ingest_external_file(vec![path]).unwrap();
        let stored = db.iterator(IteratorMode::Start).map(Result::unwrap);
        assert!(stored.map(|(key, value)| (key.into_vec(), value.into_vec())).eq(entries.clone()));
        assert!(entries.iter().all(|(key, value)| db.get(key).unwrap().as_ref() == Some(value)));
    }
}

#[test]
fn the_formats_that_tikv_can_write_are_read() {
    use {ChecksumType::*, DBCompressionType::*};
    let (entries, folder) = (sample(500), tempfile::tempdir().unwrap());
    let cases =
        [(2, CRC32c, Zstd), (3, XXH3, None), (4, CRC32c, Lz4), (5, XXH3, Zstd), (6, XXH3, Lz4)];
    for (version, checksum, compression) in cases {
        let (mut options, mut table) = (Options::default(), BlockBasedOptions::default());
        table.set_format_version(version);
        table.set_checksum_type(checksum);
        table.set_index_block_restart_interval(4);
        table.set_bloom_filter(10.0, false);
        options.set_block_based_table_factory(&table);
        options.set_compression_type(compression);
        let (mut writer, path) = (SstFileWriter::create(&options), folder.path().join("a.sst"));
        writer.open(&path).unwrap();
        entries.iter().for_each(|(key, value)| writer.put(key, value).unwrap());
        writer.finish().unwrap();
        match entries_of(std::fs::read(path).unwrap()) {
            read if version == 6 => assert!(read.unwrap_err().detail.contains("format 6")),
            read => assert!(read.unwrap() == entries, "format {version}"),
        }
    }
}

#[test]
fn damage_never_changes_the_entries() {
    let entries = sample(20);
    for compression in [Compression::Snappy, Compression::Lz4, ZSTD] {
        let file = table_of(&entries, compression);
        assert_eq!(entries_of(file.clone()).unwrap(), entries);
        for at in 0..file.len() {
            assert!(entries_of(file[..at].to_vec()).is_err());
            let mut changed = file.clone();
            changed[at] ^= 1 << (at % 8);
            if let Ok(read) = entries_of(changed) {
                assert!(read == entries && at >= file.len() - FOOTER_BYTES, "byte {at}");
            }
        }
    }
}

/// Returns the data, the index, the properties and their list, in a table with one data block.
fn blocks(file: &[u8]) -> [Handle; 4] {
    let footer = &mut &file[file.len() - FOOTER_BYTES + 1..];
    let (list, index) = (Handle::decode(footer).unwrap(), Handle::decode(footer).unwrap());
    let between =
        |offset: u64, end: u64| Handle { offset, size: end - offset - TRAILER_BYTES as u64 };
    [between(0, index.offset), index, between(index.end(), list.offset), list]
}

/// Overwrites a part of a block, and corrects its checksum.
fn forge(file: &[u8], handle: Handle, at: u64, bytes: &[u8]) -> Vec<u8> {
    let (mut file, start) = (file.to_vec(), handle.offset as usize);
    let end = start + handle.size as usize;
    file[start + at as usize..end].iter_mut().zip(bytes).for_each(|(old, new)| *old = *new);
    let crc = block::masked_crc(&file[start..end], file[end]);
    file[end + 1..end + TRAILER_BYTES].copy_from_slice(&crc.to_le_bytes());
    file
}

#[test]
fn blocks_with_valid_checksums_are_not_trusted() {
    for compression in [Compression::None, Compression::Snappy, Compression::Lz4, ZSTD] {
        let file = table_of(&sample(6), compression);
        for handle in blocks(&file) {
            for number in [0, 127, 1 << 40, u64::MAX] {
                let forged =
                    (0..handle.size).map(|at| forge(&file, handle, at, &block::varints(&[number])));
                for read in forged.flat_map(entries_of) {
                    assert!(read.len() == 6 && read.is_sorted_by(|a, b| a.0 < b.0));
                }
            }
        }
    }
    let file = table_of(&sample(20), ZSTD);
    let bomb = forge(&file, blocks(&file)[0], 0, &block::varints(&[1 << 31]));
    assert!(entries_of(bomb).unwrap_err().detail.contains("a block of over"));
}
