//! The sorted files that travel in Raft entries, and a plain format for engines without their own.
use super::{Cf, Modify, WriteBatch};
use crate::error::StorageError;
use bytes::Bytes;
use std::path::PathBuf;
use troupe_types::codec;

/// Adds a row to a file. A value of `None` deletes the key.
pub type AddRow<'a> = dyn FnMut(&[u8], Option<&[u8]>) -> Result<(), StorageError> + 'a;
/// Passes the rows of a file to its argument, in ascending order.
pub type FileRows<'a> = dyn Fn(&mut AddRow<'_>) -> Result<(), StorageError> + 'a;

/// A file that is ready to be ingested. Dropping it removes it from the disk.
#[derive(Debug)]
pub struct StagedFile {
    pub cf: Cf,
    pub(super) content: Bytes,
    pub(super) path: Option<PathBuf>,
}

impl StagedFile {
    /// Decodes a file in the plain format.
    pub fn plain_rows(&self) -> Result<WriteBatch, StorageError> {
        let rows: Vec<(Bytes, Option<Bytes>)> = codec::decode(&self.content)
            .map_err(|source| StorageError::Corrupt { what: "sorted file", source })?;
        let change = |(key, value)| match value {
            Some(value) => Modify::Put(self.cf, key, value),
            None => Modify::Delete(self.cf, key),
        };
        Ok(WriteBatch { changes: rows.into_iter().map(change).collect() })
    }
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        if let Some(path) = &self.path {
            // An ingested file is already gone, and the next start removes any other.
            let _ = std::fs::remove_file(path);
        }
    }
}

pub(super) fn build_plain(rows: &FileRows<'_>) -> Result<Bytes, StorageError> {
    let mut all = Vec::new();
    rows(&mut |key, value| {
        all.push((Bytes::copy_from_slice(key), value.map(Bytes::copy_from_slice)));
        Ok(())
    })?;
    Ok(codec::encode(&all).into())
}
