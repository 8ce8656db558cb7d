//! Gives a repaired database its blob files back. RocksDB's repair knows only of table files, whose
//! references would then lead nowhere.
use super::super::{Cf, RocksEngine, end_of};
use super::{Step, native};
use crate::encryption::Encryption;
use crate::engine::{Modify, WriteBatch};
use crate::error::StorageError;
use bytes::Bytes;
use rocksdb::ErrorKind;
use std::io;
use std::path::Path;
use troupe_types::KeyRange;
use troupe_types::key::successor;

// From the format of RocksDB's manifest.
const BLOCK_BYTES: usize = 32 << 10;
const WHOLE_RECORD: u8 = 1;
const BLOB_FILE_ADDED: u64 = 400;

/// Returns the record that adds a blob file. Its counts are upper bounds, so it never seems to be all garbage.
fn addition(number: u64, bytes: u64) -> Vec<u8> {
    let mut typed = vec![WHOLE_RECORD];
    // The zeros are an empty checksum with an empty name, and the end of the fields.
    for mut field in [BLOB_FILE_ADDED, number, bytes, bytes, 0, 0, 0] {
        while field >= 0x80 {
            typed.push(field.to_le_bytes()[0] | 0x80);
            field >>= 7;
        }
        typed.push(field.to_le_bytes()[0]);
    }
    let checksum = crc32c::crc32c(&typed).rotate_right(15).wrapping_add(0xa282_ead8);
    [&checksum.to_le_bytes(), &(typed.len() - 1).to_le_bytes()[..2], &typed].concat()
}

/// Adds the blob files in `folder` to the start of its manifest, where table files can refer to them.
pub(in super::super) fn register_files(folder: &Path, encryption: &Encryption) -> io::Result<()> {
    let mut blocks: Vec<Vec<u8>> = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        let Some(number) = super::number_of(&path) else { continue };
        let record = addition(number, path.metadata().map_or(1, |it| it.len().max(1)));
        match blocks.last_mut().filter(|block| block.len() + record.len() <= BLOCK_BYTES) {
            Some(block) => block.extend(record),
            None => blocks.push(record),
        }
    }
    if blocks.is_empty() {
        return Ok(());
    }
    let manifest = folder.join(std::fs::read_to_string(folder.join("CURRENT"))?.trim_end());
    // A reader skips the rest of a block at the first zeros.
    blocks.iter_mut().for_each(|block| block.resize(BLOCK_BYTES, 0));
    blocks.push(encryption.read(&manifest)?);
    std::fs::write(manifest, encryption.seal(&blocks.concat()))
}

impl RocksEngine {
    /// Deletes the rows whose values are in blob files that are damaged or missing. Any other error may
    /// pass, so it ends the salvage instead of costing a row.
    pub(in super::super) fn drop_unreadable_blobs(&self) -> Result<(), StorageError> {
        let (snapshot, mut rest) = (self.owned_snapshot(), KeyRange::default());
        loop {
            let mut unread = None;
            let mut read = |row: &[u8], size: Option<usize>| {
                unread = size.is_none().then(|| Bytes::copy_from_slice(row));
                if size.is_none() { Step::Read } else { Step::Next }
            };
            if native::scan_sizes(&snapshot, (&rest.start, end_of(&rest)), &mut read) {
                return Ok(());
            }
            let Some(row) = unread else { return Err(super::scan_error(&snapshot, &rest)) };
            rest.start = successor(&row);
            match self.db.get_pinned_cf(self.cf(Cf::Default), &row) {
                // A missing file has not been registered, which RocksDB also takes for corruption.
                Err(error) if error.kind() == ErrorKind::Corruption => {
                    let changes = vec![Modify::Delete(Cf::Default, row)];
                    self.write_once(&WriteBatch { changes })?;
                }
                read => drop(read.map_err(StorageError::engine)?),
            }
        }
    }
}
