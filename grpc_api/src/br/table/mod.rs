//! RocksDB's block-based tables, which are the files of a backup.
//!
//! ```text
//! table    data block … | index | properties | list of other blocks | footer
//! block    entry … | offsets of whole keys | their count | compression | checksum
//! entry    bytes shared with the previous key | other bytes | size of value | rest of key | value
//! ```
//! RocksDB's own code is not used. It trusts any block with a valid checksum and allocates what a
//! file announces, and its Rust bindings cannot write the properties that TiKV needs.
mod block;
mod reader;
#[cfg(test)]
mod tests;
mod writer;

pub(crate) use block::Compression;
pub(crate) use reader::{ReadAt, TableReader};
pub(crate) use writer::TableWriter;

use super::invalid;
use troupe_actors::client::kv_service::ServiceError;

const MAGIC: u64 = 0x88e2_41b7_85f4_cff7;
/// The kind of checksum, two padded handles, the format's version, and [`MAGIC`].
const FOOTER_BYTES: usize = 53;
const VERSION_AT: usize = 41;
/// The end of each key in a data block: the kind "put", and sequence number 0.
const PUT: [u8; 8] = 1_u64.to_le_bytes();

const PROPERTIES: &str = "rocksdb.properties";
const ENTRIES: &str = "rocksdb.num.entries";
const INDEX_TYPE: &str = "rocksdb.block.based.table.index.type";

pub(super) fn damaged(why: &str) -> ServiceError {
    invalid(format!("the file is damaged: {why}"))
}

fn unsupported(what: &str) -> ServiceError {
    invalid(format!("the file has {what}, which is not supported"))
}
